package persistent_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// world is an embedded server with projections, and the client of an administrator.
type world struct {
	t      *testing.T
	server *eventstoretest.Server
	client *eventstore.Client
	target string
	log    *locked.Text // of the client
}

// setup is a dialect and a protocol.
type setup struct {
	name    string
	dialect server.Dialect
	grpc    bool
}

var (
	tcp41, tcp2310    = setup{"4.1 over TCP", server.Dialect41(), false}, setup{"23.10 over TCP", server.Dialect2310(), false}
	grpc2310, grpc261 = setup{"23.10 over gRPC", server.Dialect2310(), true}, setup{"26.1 over gRPC", server.Dialect261(), true}

	overGRPC   = []setup{grpc2310, grpc261}
	everywhere = []setup{tcp41, tcp2310, grpc2310, grpc261}
)

// inWorlds runs a test in virtual time with each setup.
func inWorlds(t *testing.T, setups []setup, test func(t *testing.T, w *world)) {
	t.Helper()
	for _, s := range setups {
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s.dialect.TLS = false
				w := &world{t: t, log: new(locked.Text), server: eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.ForceEmbedded(),
					eventstoretest.WithServer(server.Config{Dialect: s.dialect}), eventstoretest.Projections())}
				w.target = w.server.URL()
				if s.grpc {
					w.target = w.server.GRPCURL()
				}
				var err error
				w.client, err = eventstore.Connect(t.Context(), w.target, eventstore.WithDialer(w.server.Dial),
					eventstore.WithLogger(slog.New(slog.NewTextHandler(w.log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
				require.NoError(t, err)
				defer func() { require.NoError(t, w.client.Close()) }()
				test(t, w)
			})
		})
	}
}

// add appends one event to each stream, and lets the projections and groups see them.
func (w *world) add(streams ...string) {
	w.t.Helper()
	for _, name := range streams {
		_, err := w.client.AppendOne(w.t.Context(), name, eventstore.Any, eventstore.JSONEvent("added", nil))
		require.NoError(w.t, err)
	}
	time.Sleep(time.Second)
}

// as creates a user, and returns the option for its calls.
func (w *world) as(login string, groups ...string) eventstore.CallOption {
	w.t.Helper()
	require.NoError(w.t, w.server.Admin(w.t).CreateUser(w.t.Context(), admin.NewUser{Login: login, FullName: login, Password: "secret", Groups: groups}))
	return eventstore.As(login, "secret")
}

func (w *world) join(cfg persistent.Config) *persistent.Subscription {
	w.t.Helper()
	sub, err := persistent.Join(w.t.Context(), w.client, cfg)
	require.NoError(w.t, err)
	return sub
}

// drain acknowledges messages until none comes, and closes the subscription. It returns the events as NUMBER@STREAM.
func (w *world) drain(sub *persistent.Subscription) (got []string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
	defer cancel()
	for m, err := range sub.Messages(ctx) {
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
		require.NoError(w.t, err)
		require.NoError(w.t, m.Ack(ctx))
		got = append(got, fmt.Sprintf("%d@%s", m.Event.Number, m.Event.Stream))
	}
	require.NoError(w.t, sub.Close())
	return got
}

// parkedReasons returns the reasons of the parked messages of a group.
func (w *world) parkedReasons(stream string) (reasons []string) {
	w.t.Helper()
	parked, err := w.server.Admin(w.t).Parked(w.t.Context(), stream, group, 100)
	require.NoError(w.t, err)
	for _, m := range parked {
		reasons = append(reasons, m.Reason)
	}
	return reasons
}

func settingsWith(change func(*persistent.Settings)) persistent.Settings {
	s := persistent.DefaultSettings()
	change(&s)
	return s
}
