package brokers

import (
	"context"
	"sync"
	"testing"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// past is an event store with the events of room-7 and of the deleted room-zoë, and a broker that has none of them.
type past struct {
	client *eventstore.Client
	js     jetstream.JetStream
	rooms  jetstream.Stream
}

func newPast(t *testing.T) past {
	t.Helper()
	client, _ := appendRooms(t)
	_, err := client.Delete(t.Context(), "room-zoë", eventstore.Any)
	require.NoError(t, err)

	js := runJetStream(t)
	rooms, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "rooms", Subjects: []string{"rooms.>"}})
	require.NoError(t, err)
	return past{client: client, js: js, rooms: rooms}
}

func (p past) reserve(t *testing.T, stream string) {
	t.Helper()
	_, err := p.client.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.EventData{Type: "reserved"})
	require.NoError(t, err)
}

// publish starts a publisher, waits for it, and appends an event to the stream. It stops the publisher once that has
// caught up again.
func (p past) publish(t *testing.T, cfg listener.Config, stream string) {
	t.Helper()
	l, err := newNATSPublisher(p.client, cfg, p.js)
	require.NoError(t, err)

	ctx, stop := context.WithTimeout(t.Context(), hangTimeout)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { assert.NoError(t, l.Run(ctx)) })

	require.NoError(t, l.CatchUp(ctx))
	p.reserve(t, stream)
	require.NoError(t, l.CatchUp(ctx))
}

// published returns the stream of each event that the broker has.
func (p past) published(t *testing.T) []string {
	t.Helper()
	info, err := p.rooms.Info(t.Context())
	require.NoError(t, err)

	var streams []string
	for i := range info.State.Msgs {
		message, err := p.rooms.GetMsg(t.Context(), i+1)
		require.NoError(t, err)
		streams = append(streams, message.Header.Get("stream"))
	}
	return streams
}

func TestANewPublisherSendsAllOldEventsEvenOfDeletedStreams(t *testing.T) {
	p := newPast(t)
	p.publish(t, publisherConfig(p.client, "rooms"), "room-new")
	require.Equal(t, []string{"room-7", "room-7", "room-zoë", "room-zoë", "room-new"}, p.published(t))
}

func TestAPublisherFromTheEndSendsNoOldEventAndMissesNoNewOne(t *testing.T) {
	p := newPast(t)
	cfg := publisherConfig(p.client, "rooms")
	cfg.From = eventstore.End

	p.publish(t, cfg, "room-new")
	require.Equal(t, []string{"room-new"}, p.published(t))

	p.reserve(t, "room-while-stopped")
	p.publish(t, cfg, "room-after-restart")
	require.Equal(t, []string{"room-new", "room-while-stopped", "room-after-restart"}, p.published(t))
}
