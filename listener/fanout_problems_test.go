package listener_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// The client gives up its calls after two attempts, and the server is away for a minute. No event may be missing.
func TestAFanoutGoesOnWhenTheAttemptsOfTheClientAreSpent(t *testing.T) {
	testenv.FullLaneOnly(t)
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, writer *eventstore.Client) {
		f := fanOut(t, srv.Client(t, eventstore.WithMaxAttempts(2)))
		one := f.Attach(listener.AttachOptions{})
		write(t, writer, 0, 5)
		requireEvents(t, one, 0, 5)
		end := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Conn != 1 {
				return eventstoretest.Cut
			}
			return eventstoretest.Pass
		})
		write(t, writer, 5, 5)
		srv.Cut()
		time.Sleep(time.Minute)
		end()
		write(t, writer, 10, 5)
		requireEvents(t, one, 5, 10)
	})
}

// A consumer does not take events any more, so that the others get none either.
func TestAConsumerThatBlocksAFanoutIsReported(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, writer *eventstore.Client) {
		var log bytes.Buffer
		f := fanOut(t, srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))))
		one := f.Attach(listener.AttachOptions{Buffer: 2})
		write(t, writer, 0, 5)
		time.Sleep(5*time.Minute + time.Second)
		requireEvents(t, one, 0, 5)
		synctest.Wait()
		const says = `msg="fan-out is blocked by a consumer that is not receiving" stream=s consumers=1`
		require.Equal(t, 3, strings.Count(log.String(), says), "after 1, 2 and 4 minutes")
	})
}
