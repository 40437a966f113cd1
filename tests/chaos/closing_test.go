package chaos_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// The client is closed while a call waits for another password.
func TestCloseEndsACallThatWaitsForNewCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t, eventstore.WithoutAuthenticate(), eventstore.WithCredentialsFunc(func(context.Context) (user, password string, err error) {
			return "admin", "wrong", nil
		}))
		time.AfterFunc(200*time.Millisecond, func() { _ = c.Close() })
		began := time.Now()
		_, err := c.Append(t.Context(), "s", eventstore.Any, []eventstore.EventData{{Type: "t"}})
		require.ErrorIs(t, err, eventstore.ErrClosed)
		require.Equal(t, 200*time.Millisecond, time.Since(began))
	})
}
