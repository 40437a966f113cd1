// Package incidents stages five incidents beside healthy consumers, for the tests of the command status and of the web UI.
package incidents

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// Age is how long ago the incidents began, so that they are problems with the default settings.
const Age = 10 * time.Minute

// Options say where the incidents happen.
type Options struct {
	GRPC    bool           // the consumers and Scene.Client use gRPC
	Dialect server.Dialect // without TLS. Default: 4.1 over TCP, and 26.1 over gRPC
	Server  []eventstoretest.Option
}

// Finding is what a report says about an item.
type Finding struct{ Kind, Name, Verdict string }

// Scene is a server with consumers. They run until the test ends.
type Scene struct {
	Server *eventstoretest.Server
	Client *eventstore.Client
	Admin  *admin.Admin
	URL    string // of Client, with the login of the administrator

	Problems []Finding // in the order of a report
	Healthy  []Finding // the groups and listeners without a problem

	tb     testing.TB
	isPast atomic.Bool
}

// New starts a server with projections, but without events or consumers.
func New(tb testing.TB, o Options) *Scene {
	tb.Helper()
	s := &Scene{tb: tb}
	if o.GRPC && o.Dialect == (server.Dialect{}) {
		o.Dialect = server.Dialect261()
	}
	o.Dialect.TLS = false
	s.Server = eventstoretest.Run(tb, append([]eventstoretest.Option{
		eventstoretest.WithServer(server.Config{Dialect: o.Dialect, Projections: true, Now: s.now}),
	}, o.Server...)...)
	if s.URL = s.Server.URL(); o.GRPC {
		s.URL = s.Server.GRPCURL()
	}
	var err error
	s.Client, err = eventstore.Connect(tb.Context(), s.URL, eventstore.WithDialer(s.Server.Dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, s.Client.Close()) })
	s.Admin = s.Server.Admin(tb).WithClient(s.Client)
	return s
}

func (s *Scene) now() time.Time {
	if s.isPast.Load() {
		return time.Now().Add(-Age)
	}
	return time.Now()
}

// Stage starts a server with the five incidents.
func Stage(tb testing.TB, o Options) *Scene {
	tb.Helper()
	s := New(tb, o)
	s.Problems = []Finding{
		{"group", "billing", "no consumers"},
		{"group", "emails", "parked"},
		{"group", "shipping", "stalled"},
		{"projection", "$by_category", "stopped"},
		{"listener", "balances", "stopped"},
	}
	s.Healthy = []Finding{{"group", "audit", "ok"}, {"group", "idle", "ok"}, {"group", "stock", "ok"}, {"listener", "search", "ok"}, {"listener", "totals", "ok"}}

	s.isPast.Store(true)
	s.Append("order-1", 5)
	stop := s.Listen(listener.Config{Name: "balances", Stream: "order-1"}, nil)
	s.Await(func() bool {
		e, err := s.Client.LastEvent(tb.Context(), "$ce-order")
		return err == nil && e.Original().Number == 4
	})
	stop()
	require.NoError(tb, s.Admin.DisableProjection(tb.Context(), "$by_category"))
	s.Append("order-1", 25)
	s.isPast.Store(false)

	s.Create("order-1", "billing")
	s.Work("order-1", "shipping", Hang)
	s.Work("order-1", "emails", func(_ context.Context, m *persistent.Message) error {
		if m.Event.Number == 7 {
			return &persistent.NackError{Action: persistent.ActionPark, Reason: "the address is not valid"}
		}
		return nil
	})
	s.Work("order-1", "stock", nil)
	s.Work("refund-1", "idle", nil)
	audited := "order-1"
	if o.GRPC && (o.Dialect == server.Dialect{} || o.Dialect == server.Dialect261()) {
		audited = eventstore.AllStreams
	}
	s.Work(audited, "audit", nil)
	s.Listen(listener.Config{Name: "totals", Stream: "order-1", SaveEvery: 1}, nil)
	s.Listen(listener.Config{Name: "search", Stream: eventstore.AllStreams, Where: eventstore.Category("order"), SaveEvery: 1}, nil)
	s.Await(func() bool {
		groups, err := s.Admin.Groups(tb.Context())
		require.NoError(tb, err)
		for i := range groups {
			g := &groups[i]
			if parked, _ := g.Parked(); g.Name == "emails" && parked == 0 || g.Name == "shipping" && g.InFlight == 0 ||
				g.Name != "billing" && g.Name != "shipping" && g.Lag() > 0 {
				return false
			}
		}
		return true
	})
	return s
}

// Hang is a handler that returns only when its worker ends.
func Hang(ctx context.Context, _ *persistent.Message) error {
	<-ctx.Done()
	return ctx.Err()
}

// Append appends events of the type "placed".
func (s *Scene) Append(stream string, count int) {
	s.tb.Helper()
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.JSONEvent("placed", map[string]int{"item": i})
	}
	_, err := s.Client.Append(s.tb.Context(), stream, eventstore.Any, events)
	require.NoError(s.tb, err)
}

// Create creates a group. Its messages do not time out, because a worker that hangs would then leave the group.
func (s *Scene) Create(stream, group string) {
	s.tb.Helper()
	settings := persistent.DefaultSettings()
	settings.MessageTimeout = persistent.Never
	require.NoError(s.tb, persistent.Create(s.tb.Context(), s.Client, stream, group, settings))
}

// Work creates a group and starts a worker. A nil handler acknowledges each message.
func (s *Scene) Work(stream, group string, h func(context.Context, *persistent.Message) error) {
	s.tb.Helper()
	s.Create(stream, group)
	s.Join(stream, group, h)
}

// Join is Work for a group that exists.
func (s *Scene) Join(stream, group string, h func(context.Context, *persistent.Message) error) {
	s.tb.Helper()
	if h == nil {
		h = func(context.Context, *persistent.Message) error { return nil }
	}
	sub, err := persistent.Join(s.tb.Context(), s.Client, persistent.Config{Stream: stream, Group: group})
	require.NoError(s.tb, err)
	s.Go(func(ctx context.Context) error {
		defer func() { _ = sub.Close() }() //nolint:contextcheck // Close has no context
		return sub.Run(ctx, 1, h)
	})
}

// Listen starts a listener with its checkpoint on the server. With a nil handler it handles each event, and Listen waits until
// it has caught up.
func (s *Scene) Listen(cfg listener.Config, h listener.Handler) (stop func()) { //nolint:gocritic // as for listener.New
	s.tb.Helper()
	var isReady atomic.Bool
	if isReady.Store(h != nil); h == nil {
		h = func(context.Context, eventstore.ResolvedEvent) error { return nil }
		cfg.OnCaughtUp = func(context.Context) { isReady.Store(true) }
	}
	if cfg.Store == nil {
		cfg.Store = listener.StreamStore(s.Client, "checkpoint-")
	}
	l, err := listener.New(s.Client, cfg, h)
	require.NoError(s.tb, err)
	stop = s.Go(l.Run)
	s.Await(isReady.Load)
	return stop
}

// Go calls run until stop is called or the test ends. run must then return nil.
func (s *Scene) Go(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(s.tb.Context())
	done := make(chan struct{}) // closed when run has returned
	go func() {
		defer close(done)
		if err := run(ctx); err != nil {
			s.tb.Errorf("a consumer has failed: %v", err)
		}
	}()
	stop = func() { cancel(); <-done }
	s.tb.Cleanup(stop)
	return stop
}

// Await waits until a condition is true.
func (s *Scene) Await(isTrue func() bool) {
	s.tb.Helper()
	for end := time.Now().Add(time.Minute); !isTrue(); time.Sleep(5 * time.Millisecond) {
		require.True(s.tb, time.Now().Before(end), "the scene is not ready after a minute")
	}
}
