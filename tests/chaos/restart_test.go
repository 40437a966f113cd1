package chaos_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// A server that has just started accepts connections, but drops requests with credentials until it has read its
// users. The client must send a waiting call as soon as the server replies again, and not earlier. The call must not
// wait for the timeout of a dropped attempt, and a call that must not be repeated must not be lost.
func TestCallsWaitForAServerThatKnowsItsUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const starting = 1400 * time.Millisecond
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t, eventstore.WithCredentials("admin", "changeit"))
		_, err := c.Append(t.Context(), "doomed", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
		require.NoError(t, err)

		cut := time.Now()
		srv.Cut()
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if !f.FromServer && f.Login != "" && time.Since(cut) < starting {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		_, err = c.HardDelete(t.Context(), "doomed", 0)
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(cut), starting)
		require.Less(t, time.Since(cut), starting+time.Second)
	})
}

// A server never replies to the Ping that the client sends after it has connected. The client must send its calls
// anyway, after the timeout of one attempt.
func TestAServerThatDropsPings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t, eventstore.WithCredentials("admin", "changeit"), eventstore.WithTimeout(3*time.Second))
		var cut atomic.Bool
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			switch {
			case f.Command == messages.Ping:
				return eventstoretest.Drop
			case f.Command == messages.WriteEvents && !cut.Swap(true): // over gRPC, net/http can replace an idle connection unnoticed
				return eventstoretest.Cut
			}
			return eventstoretest.Pass
		})
		begun := time.Now()
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
		require.NoError(t, err)
		require.InDelta(t, 3, time.Since(begun).Seconds(), 0.5)
	})
}
