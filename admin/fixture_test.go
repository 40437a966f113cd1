package admin_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// The addresses of a fixture, in its network in memory.
const (
	fixtureTCP  = "tcp://admin:changeit@127.0.0.1:1113"
	fixtureGRPC = "kurrentdb://admin:changeit@127.0.0.1:2113?tls=false"
	fixtureHTTP = "http://admin:changeit@127.0.0.1:2113"
)

// fixture is a server in memory that can restart, with a client and an Admin that connects by itself. It needs a bubble.
type fixture struct {
	*testing.T

	network *memnet.Network
	config  server.Config
	target  string
	server  *server.Server
	client  *eventstore.Client
	admin   *admin.Admin
}

func newFixture(t *testing.T, config server.Config, grpc bool) *fixture {
	t.Helper()
	s := &fixture{T: t, network: memnet.New(), target: fixtureTCP}
	if grpc {
		s.target = fixtureGRPC
	}
	config.TCP, config.HTTP, config.Listen, config.Dialect.TLS = "127.0.0.1:1113", "127.0.0.1:2113", s.network.Listen, false
	s.config, s.admin = config, s.adminOf(s.target)
	s.start()
	t.Cleanup(s.stop)
	return s
}

func (s *fixture) adminOf(target string, opts ...eventstore.Option) *admin.Admin {
	a, err := admin.New(target, append([]eventstore.Option{eventstore.WithDialer(s.network.Dial)}, opts...)...)
	require.NoError(s, err)
	return a
}

func (s *fixture) start() {
	var err error
	s.server, err = server.Start(s.config)
	require.NoError(s, err)
	s.client, err = eventstore.Connect(s.Context(), s.target, eventstore.WithDialer(s.network.Dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(s, err)
}

func (s *fixture) stop() {
	require.NoError(s, s.client.Close())
	require.NoError(s, s.server.Close())
}

func (s *fixture) restart() {
	s.stop()
	s.start()
}

// append writes events whose types are "even" and "odd" in turn.
func (s *fixture) append(stream string, count int) {
	for ; count > 0; count -= 1000 {
		events := make([]eventstore.EventData, min(count, 1000))
		for i := range events {
			events[i].Type = []string{"even", "odd"}[i%2]
		}
		_, err := s.client.Append(s.Context(), stream, eventstore.Any, events)
		require.NoError(s, err)
	}
}

func (s *fixture) group(stream, name string) *admin.Group {
	time.Sleep(100 * time.Millisecond)
	g, err := s.admin.Group(s.Context(), stream, name)
	require.NoError(s, err)
	return &g
}

// create creates a group whose messages do not time out.
func (s *fixture) create(stream, name string, change ...func(*persistent.Settings)) {
	settings := persistent.DefaultSettings()
	settings.MessageTimeout = persistent.Never
	for _, f := range change {
		f(&settings)
	}
	require.NoError(s, persistent.Create(s.Context(), s.client, stream, name, settings))
}

// consume joins a group until the test ends, and calls handle for the next count messages.
func (s *fixture) consume(stream, name string, count int, handle func(i int, m *persistent.Message) error) *persistent.Subscription {
	sub, err := persistent.Join(s.Context(), s.client, persistent.Config{Stream: stream, Group: name})
	require.NoError(s, err)
	s.Cleanup(func() { _ = sub.Close() })
	for i := range count {
		m, err := sub.Recv(s.Context())
		require.NoError(s, err)
		require.NoError(s, handle(i, m))
	}
	time.Sleep(100 * time.Millisecond)
	return sub
}

// ack acknowledges the next count messages, and leaves the group.
func (s *fixture) ack(stream, name string, count int) {
	require.NoError(s, s.consume(stream, name, count, func(_ int, m *persistent.Message) error { return m.Ack(s.Context()) }).Close())
}

// park parks the next messages, one for each reason, and leaves the group.
func (s *fixture) park(stream, name string, reasons ...string) {
	require.NoError(s, s.consume(stream, name, len(reasons), func(i int, m *persistent.Message) error {
		return m.Nack(s.Context(), persistent.ActionPark, reasons[i])
	}).Close())
}

// inBubble runs a test with a fixture of the oldest dialect over TCP, and with one of the newest over gRPC.
func inBubble(t *testing.T, test func(*testing.T, *fixture)) {
	t.Helper()
	for name, dialect := range map[string]server.Dialect{"tcp": server.Dialect393(), "grpc": server.Dialect261()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, server.Config{Dialect: dialect}, name == "grpc")) })
		})
	}
}

// createAtTheMovingEnd creates a group with the start -1, as other clients do.
func (s *fixture) createAtTheMovingEnd(stream, name string, c persistent.Settings) {
	body, err := proto.Marshal(&pb.CreatePersistentSubscription{
		SubscriptionGroupName: &name, EventStreamId: &stream, ResolveLinkTos: new(true), StartFrom: proto.Int64(-1),
		MessageTimeoutMilliseconds: proto.Int32(1 << 30), RecordStatistics: new(false), MaxRetryCount: new(int32(c.MaxRetries)),
		LiveBufferSize: new(int32(c.LiveBuffer)), ReadBatchSize: new(int32(c.ReadBatch)), BufferSize: new(int32(c.Buffer)),
		PreferRoundRobin: new(true), NamedConsumerStrategy: new(string(c.Strategy)), SubscriberMaxCount: proto.Int32(0),
		CheckpointAfterTime: new(int32(c.CheckpointAfter.Milliseconds())),
		CheckpointMaxCount:  new(int32(c.CheckpointMax)), CheckpointMinCount: new(int32(c.CheckpointMin)),
	})
	require.NoError(s, err)
	_, err = s.client.Call(s.Context(), messages.Raw(messages.CreatePersistentSubscription, body))
	require.NoError(s, err)
	require.EqualValues(s, -1, s.group(stream, name).Settings.StartFrom)
}
