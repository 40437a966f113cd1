package admin_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

func TestNoPasswordLeavesWithoutTheTLSThatWasAskedFor(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		assert.NotContains(t, string(body), "secret")
		assert.Empty(t, r.Header.Get("Authorization"))
		if r.URL.Path != "/info" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, `{"esVersion":"5.0.11"}`)
	}))
	defer node.Close()
	toNode := eventstore.WithDialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, node.Listener.Addr().String())
	})
	a, err := admin.New("gossip://admin:secret@n1.example:2113?tls=true&gossip=http", toNode)
	require.NoError(t, err)

	_, err = a.Info(t.Context())
	require.NoError(t, err, "it needs no password")
	for _, err := range []error{
		a.DeleteUser(t.Context(), "ada"),
		a.As("ops", "secret").DeleteUser(t.Context(), "ada"),
		a.CreateUser(t.Context(), admin.NewUser{Login: "ada", Password: "secret"}),
		a.ChangePassword(t.Context(), "ada", "secret", "secret"),
		a.ResetPassword(t.Context(), "ada", "secret"),
	} {
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, "use the URL http://n1.example:2113")
		require.False(t, eventstore.MaybeApplied(err))
	}
}

func TestAReadOnlyAdminSendsNoChange(t *testing.T) {
	var reads atomic.Int64
	a := canned(t, func(w http.ResponseWriter, r *http.Request) {
		reads.Add(1)
		assert.Equal(t, http.MethodGet, r.Method, r.URL)
		_, _ = io.WriteString(w, `{"esVersion":"5.0.11","state":"master"}`)
	}, eventstore.WithReadOnly())

	_, err := a.Users(t.Context())
	require.NoError(t, err)
	require.Positive(t, reads.Load())
	for i, err := range []error{
		a.DeleteUser(t.Context(), "ada"),
		a.Shutdown(t.Context()),
		a.ReplayParked(t.Context(), "orders", "shipping"),
		a.DiscardParkedUpTo(t.Context(), "orders", "shipping", 1),
		a.DisableProjection(t.Context(), "$by_category"),
	} {
		require.ErrorIs(t, err, eventstore.ErrReadOnly, i)
	}
}

func TestCreateUserConfirmsNoOtherGroups(t *testing.T) {
	a, _ := embedded(t)
	create := func(groups []string) error {
		return a.CreateUser(t.Context(), admin.NewUser{Login: "ada", FullName: "Ada", Password: "secret", Groups: groups})
	}

	require.NoError(t, create([]string{"hr", "$admins"}))
	require.NoError(t, create([]string{"$admins", "hr", "hr"}))
	require.NoError(t, create(nil))
	require.ErrorIs(t, create([]string{"hr"}), admin.ErrConflict)
	require.ErrorIs(t, create([]string{}), admin.ErrConflict)
}

func TestARefusedReplayIsNotInDoubt(t *testing.T) {
	a := canned(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusInternalServerError)
		_, _ = io.WriteString(w, `{"reason":"A replay or truncate is already in progress.","result":"Fail"}`)
	})

	err := a.ReplayParked(t.Context(), "orders", "shipping")

	require.ErrorContains(t, err, "already in progress")
	require.False(t, eventstore.MaybeApplied(err))
}
