package listener_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

func TestARestartAfterTheLastAttemptBlamesTheHandlerAndNotTheStream(t *testing.T) {
	for kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
				write(t, c, 0, 1)
				cfg := listener.Config{Stream: "s", OnFailure: listener.RetryThenStop(1)}
				l := newOfKind(t, kind, c, cfg, failingWith(eventstore.ErrConnectionLost))
				keepRunning(t, l)

				time.Sleep(5 * time.Minute)
				require.Equal(t, "the handler fails", l.Status().Problem)
				require.ErrorAs(t, l.Status().LastError, new(*listener.HandlerError))
				require.Contains(t, log.String(), `problem="the handler fails" event=0@s`)
				require.NotContains(t, log.String(), "the stream cannot be followed")
			})
		})
	}
}
