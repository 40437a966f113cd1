package brokers

import (
	"context"
	"fmt"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// The code of how-to/other-databases.md.

func publisherConfig(client *eventstore.Client, name string) listener.Config {
	return listener.Config{
		Name: name, Stream: eventstore.AllStreams, Where: eventstore.Category("room"), Store: listener.StreamStore(client, "checkpoint-"),
	}
}

func newKafkaPublisher(client *eventstore.Client, cfg listener.Config, kafka *kgo.Client) (*listener.Listener, error) {
	return listener.New(client, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		record := &kgo.Record{Topic: "rooms", Key: []byte(e.Event.Stream), Value: e.Event.Data}
		record.Headers = []kgo.RecordHeader{{Key: "id", Value: []byte(e.Event.ID.String())}, {Key: "type", Value: []byte(e.Event.Type)}}
		return kafka.ProduceSync(ctx, record).FirstErr()
	})
}

func newNATSPublisher(client *eventstore.Client, cfg listener.Config, js jetstream.JetStream) (*listener.Listener, error) {
	return listener.New(client, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		message := &nats.Msg{Subject: "rooms." + e.Event.Type, Data: e.Event.Data, Header: nats.Header{"stream": {e.Event.Stream}}}
		_, err := js.PublishMsg(ctx, message, jetstream.WithMsgID(fmt.Sprint(e.Event.Number, "@", e.Event.Stream)))
		return err
	})
}
