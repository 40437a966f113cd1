package brokers

import (
	"context"
	"fmt"
	"testing"
	"time"

	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

const hangTimeout = time.Minute

// appendRooms appends the same two events, with the same IDs, to room-7 and room-zoë.
func appendRooms(t *testing.T) (*eventstore.Client, []eventstore.EventData) {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	events := []eventstore.EventData{
		{ID: [16]byte{1}, Type: "reserved", Data: []byte("first")},
		{ID: [16]byte{2}, Type: "confirmed", Data: []byte("second")},
	}
	for _, stream := range []string{"room-7", "room-zoë"} {
		_, err := client.Append(t.Context(), stream, eventstore.NoStream, events)
		require.NoError(t, err)
	}
	return client, events
}

// publishTwice publishes all events, and then again, as after a crash before the first checkpoint.
func publishTwice(t *testing.T, client *eventstore.Client, newPublisher func(listener.Config) (*listener.Listener, error)) {
	t.Helper()
	for _, name := range []string{"first", "second"} {
		ctx, stop := context.WithTimeout(t.Context(), hangTimeout)
		cfg := publisherConfig(client, name)
		cfg.OnCaughtUp = func(context.Context) { stop() }
		l, err := newPublisher(cfg)
		require.NoError(t, err)
		require.NoError(t, l.Run(ctx))
		require.ErrorIs(t, ctx.Err(), context.Canceled, "the publisher has not caught up")
	}
}

func TestKafkaGetsEachStreamInOrderAndRepeatsHaveTheSameID(t *testing.T) {
	broker, err := kfake.NewCluster(kfake.SeedTopics(4, "rooms"))
	require.NoError(t, err)
	defer broker.Close()
	kafka, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...), kgo.ConsumeTopics("rooms"))
	require.NoError(t, err)
	defer kafka.Close()
	client, events := appendRooms(t)

	publishTwice(t, client, func(cfg listener.Config) (*listener.Listener, error) { return newKafkaPublisher(client, cfg, kafka) })

	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	var records []*kgo.Record
	for len(records) < 8 {
		fetches := kafka.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		records = append(records, fetches.Records()...)
	}
	byKey := make(map[string][]string)
	for _, record := range records {
		key := string(record.Key)
		byKey[key] = append(byKey[key], fmt.Sprintf("%s %s", record.Value, record.Headers))
	}
	first := fmt.Sprintf("first [{id %s} {type reserved}]", events[0].ID)
	second := fmt.Sprintf("second [{id %s} {type confirmed}]", events[1].ID)
	twice := []string{first, second, first, second}
	require.Equal(t, map[string][]string{"room-7": twice, "room-zoë": twice}, byKey)
}

func runJetStream(t *testing.T) jetstream.JetStream {
	t.Helper()
	broker, err := natsserver.NewServer(&natsserver.Options{
		Host: "127.0.0.1", Port: natsserver.RANDOM_PORT, NoSigs: true, JetStream: true, StoreDir: t.TempDir(),
	})
	require.NoError(t, err)
	broker.Start()
	t.Cleanup(broker.Shutdown)
	require.True(t, broker.ReadyForConnections(hangTimeout))
	connection, err := nats.Connect(broker.ClientURL(), nats.Timeout(hangTimeout))
	require.NoError(t, err)
	t.Cleanup(connection.Close)
	js, err := jetstream.New(connection, jetstream.WithDefaultTimeout(hangTimeout))
	require.NoError(t, err)
	return js
}

func TestJetStreamDropsOnlyTheRepeats(t *testing.T) {
	js := runJetStream(t)
	rooms, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "rooms", Subjects: []string{"rooms.>"}})
	require.NoError(t, err)
	client, _ := appendRooms(t)

	publishTwice(t, client, func(cfg listener.Config) (*listener.Listener, error) { return newNATSPublisher(client, cfg, js) })

	info, err := rooms.Info(t.Context())
	require.NoError(t, err)
	var stored []string
	for i := range info.State.Msgs {
		message, err := rooms.GetMsg(t.Context(), i+1)
		require.NoError(t, err)
		stored = append(stored, fmt.Sprintf("%s %s %s", message.Header.Get("stream"), message.Subject, message.Data))
	}
	require.Equal(t, []string{
		"room-7 rooms.reserved first", "room-7 rooms.confirmed second", "room-zoë rooms.reserved first", "room-zoë rooms.confirmed second",
	}, stored)
}
