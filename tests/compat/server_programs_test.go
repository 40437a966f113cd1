package compat

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

func TestAPersistentGroup(t *testing.T) {
	ctx := t.Context()
	srv, client := connect(t)
	write(ctx, t, client, "orders", "placed", "paid", "odd", "shipped")
	settings := persistent.DefaultSettings()
	settings.From = eventstore.Start
	settings.Strategy = persistent.RoundRobin
	require.NoError(t, persistent.Create(ctx, client, "orders", "billing", settings))
	require.ErrorIs(t, persistent.Create(ctx, client, "orders", "billing", settings), persistent.ErrGroupExists)

	group, err := persistent.Join(ctx, client, persistent.Config{Stream: "orders", Group: "billing", Window: 8})
	require.NoError(t, err)
	working, done := context.WithCancel(ctx)
	defer done()
	var types []string
	err = group.Run(working, 1, func(_ context.Context, m *persistent.Message) error {
		types = append(types, m.Event.Type)
		switch m.Event.Type {
		case "odd":
			return &persistent.NackError{Action: persistent.Park, Reason: "it is odd"}
		case "shipped":
			done()
		}
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, []string{"placed", "paid", "odd", "shipped"}, types)
	require.NoError(t, group.Close())

	a, err := admin.New(strings.Replace(srv.HTTPURL(), "//", "//admin:changeit@", 1))
	require.NoError(t, err)
	require.Eventually(t, func() bool { // a server parks a message some time after the consumer has asked for it
		parked, err := a.Parked(ctx, "orders", "billing", 10)
		return err != nil || len(parked) > 0
	}, time.Minute, time.Millisecond)
	parked, err := a.Parked(ctx, "orders", "billing", 10)
	require.NoError(t, err)
	require.Len(t, parked, 1)
	require.Equal(t, int64(2), parked[0].EventNumber)
	require.Contains(t, parked[0].Reason, "it is odd")
	require.NoError(t, persistent.Delete(ctx, client, "orders", "billing"))
}

func TestAdministration(t *testing.T) {
	ctx := t.Context()
	srv, client := connect(t)
	a, err := admin.New(srv.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	require.NoError(t, a.Ping(ctx))
	info, err := a.Info(ctx)
	require.NoError(t, err)
	require.NotEmpty(t, info.Version)
	require.NoError(t, a.CreateUser(ctx, admin.NewUser{Login: "ada", FullName: "Ada", Groups: []string{"tellers"}, Password: "secret"}))
	user, err := a.User(ctx, "ada")
	require.NoError(t, err)
	require.Equal(t, []string{"tellers"}, user.Groups)
	require.NoError(t, client.Authenticate(ctx, eventstore.As("ada", "secret")))
	require.NoError(t, a.DisableUser(ctx, "ada"))
	require.ErrorIs(t, client.Authenticate(ctx, eventstore.As("ada", "secret")), eventstore.ErrNotAuthenticated)
	_, err = a.User(ctx, "nobody")
	require.ErrorIs(t, err, admin.ErrNotFound)
	var status *admin.StatusError
	require.ErrorAs(t, err, &status)
	require.Equal(t, http.StatusNotFound, status.Status)
}

func TestAnEmbeddedServer(t *testing.T) {
	ctx := t.Context()
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	cfg := server.Config{
		TCP: "127.0.0.1:0", HTTP: "127.0.0.1:0", DB: t.TempDir(), Projections: true, Dialect: server.Dialect50(),
		Logger: slog.New(slog.DiscardHandler), Listen: net.Listen,
		Now: func() time.Time { return now }, NewID: uuid.New,
	}
	for run := range 2 {
		srv, err := server.Start(cfg)
		require.NoError(t, err)
		client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
		require.NoError(t, err)
		write(ctx, t, client, "account-7", "opened")
		require.NoError(t, srv.WaitForProjections(ctx))
		last, err := client.LastEvent(ctx, "$ce-account")
		require.NoError(t, err)
		require.Equal(t, int64(run), last.Event.Number)
		require.Equal(t, int64(run), last.Link.Number)
		require.True(t, now.Equal(last.Event.Created))
		require.NoError(t, client.Close())
		require.NoError(t, srv.Close())
		<-srv.Done()
	}
}

func TestFaultsInTests(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.IDs(1))
	client := srv.Client(t, eventstore.WithMaxAttempts(3))
	busy := 0
	remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.WriteEvents && busy == 0 {
			busy++
			return eventstoretest.TooBusy()
		}
		return eventstoretest.Pass
	})
	write(t.Context(), t, client, "account-7", "opened")
	remove()
	require.Equal(t, 1, busy)
	srv.Cut()
	require.NoError(t, client.Ping(t.Context()))
}
