package subscription_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/subscription"
)

// The first attempt times out after 7 s. The context ends during the read that follows, before a heartbeat fails.
func TestAContextThatEndsWhileTheServerIsSilentIsReported(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
		c := srv.Client(t, eventstore.WithHeartbeat(10*time.Second, 10*time.Second))
		srv.Pause()
		defer srv.Resume()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := subscription.Open(ctx, c, subscription.Config{Stream: "s"})
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
