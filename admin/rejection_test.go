package admin_test

import (
	"context"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
)

func TestARefusedHostIsNamed(t *testing.T) {
	a := canned(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, servertext.InvalidHost)
	})

	_, err := a.Info(t.Context())
	require.ErrorContains(t, err, "Invalid host")
	require.ErrorContains(t, err, "--advertise-host")
}

func TestACanceledCallDoesNotBlameThePassword(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	a := canned(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/users/$current" { // the check whether the password or a permission is the cause
			cancel()
			<-r.Context().Done()
			return
		}
		w.WriteHeader(http.StatusUnauthorized)
	})

	_, err := a.Users(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, eventstore.ErrNotAuthenticated)
}
