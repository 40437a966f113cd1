package admin_test

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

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
