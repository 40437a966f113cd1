package listener_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
)

// buryDeeply writes more events than the searches of a short call read after slowDownPages.
func buryDeeply(t *testing.T, c *eventstore.Client) {
	t.Helper()
	for range 30 {
		appendTo(t, c, "other-1", slices.Repeat([]string{"b"}, 1000)...)
	}
}

func slowDownPages(srv *eventstoretest.Server, delay time.Duration) {
	pages := []messages.Command{messages.ReadAllEventsForward, messages.ReadAllEventsBackward, messages.FilteredReadAllEventsForward}
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if slices.Contains(pages, f.Command) {
			return eventstoretest.Delay(delay)
		}
		return eventstoretest.Pass
	})
}

// repeatBriefly makes up to 20 calls of 2 s, and returns the result of the last.
func repeatBriefly(t *testing.T, call func(context.Context) error) (err error) {
	t.Helper()
	for range 20 {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		err = call(ctx)
		cancel()
		if err == nil {
			break
		}
	}
	return err
}

// No instance runs, so the checkpoint stays before the events that the handler does not get.
func TestASearchThatIsCutShortKeepsItsProgress(t *testing.T) {
	for protocol, version := range map[string]string{"TCP": "", "gRPC": "26.1"} {
		t.Run(protocol, func(t *testing.T) {
			t.Setenv(string(testenv.GRPC), version)
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				cfg := onAll(eventstore.EventTypePrefix("a"))
				appendTo(t, c, "account-1", "a")
				require.NoError(t, start(t, stuckAt(t, c, cfg, nil))())
				buryDeeply(t, c)

				slowDownPages(srv, 400*time.Millisecond)
				l := stuckAt(t, c, cfg, nil)
				require.NoError(t, repeatBriefly(t, func(ctx context.Context) error { return l.Check(ctx, 0) }))
				require.NoError(t, repeatBriefly(t, stuckAt(t, c, cfg, nil).CatchUp))
			})
		})
	}
}
