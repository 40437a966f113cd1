package listener_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// refuseReads cuts the connections, and then answers each read with TooBusy until end is called.
func refuseReads(srv *eventstoretest.Server, reads *atomic.Int64) (end func()) {
	defer srv.Cut()
	return srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command != messages.ReadStreamEventsForward {
			return eventstoretest.Pass
		}
		reads.Add(1)
		return eventstoretest.TooBusy()
	})
}

func TestAFanoutForgetsEarlierOutages(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, srv *eventstoretest.Server, writer *eventstore.Client, log *locked.Text) {
		f := fanOut(t, srv.Client(t, eventstore.WithMaxAttempts(1), eventstore.WithLogger(writer.Logger())))
		one := f.Attach(listener.AttachOptions{})
		const outages = 12
		for i := range outages {
			time.Sleep(2 * time.Minute)
			end := refuseReads(srv, new(atomic.Int64))
			time.Sleep(time.Second)
			end()

			began := time.Now()
			write(t, writer, i, 1)
			requireEvents(t, one, i, 1)
			require.Less(t, time.Since(began), 10*time.Second, "outage %d", i)
		}
		require.Equal(t, outages, strings.Count(log.String(), "fan-out lost its subscription"))
	})
}

func TestAFanoutBacksOffIfEachSubscriptionFailsAtOnce(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, srv *eventstoretest.Server, writer *eventstore.Client, log *locked.Text) {
		f := fanOut(t, srv.Client(t, eventstore.WithMaxAttempts(1), eventstore.WithLogger(writer.Logger())))
		one := f.Attach(listener.AttachOptions{})
		write(t, writer, 0, 1)
		requireEvents(t, one, 0, 1)

		var reads atomic.Int64
		end := refuseReads(srv, &reads)
		time.Sleep(5 * time.Minute)
		end()
		write(t, writer, 1, 1)
		requireEvents(t, one, 1, 1)
		require.Less(t, reads.Load(), int64(100))
		require.Less(t, strings.Count(log.String(), "fan-out lost its subscription"), 5)
	})
}
