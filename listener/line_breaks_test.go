package listener_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// A user may choose the name of a stream. With a line break, it could forge a line in a log that prints errors as they are.
func TestANameWithALineBreakStaysOnTheLineOfItsError(t *testing.T) {
	const stream = "user-ann\nINFO all is well"
	fail := func(context.Context, eventstore.ResolvedEvent) error { return errors.New("broken") }
	undecodable := typed.Handler(typed.NewRegistry[any](), func(context.Context, typed.Event[any]) error { return nil })
	decode := func(_ context.Context, e eventstore.ResolvedEvent) error { return e.Event.Decode(new(int)) }
	for _, policy := range []listener.Policy{listener.RetryThenStop(1), listener.RetryThenHold(1), listener.RetryThenSkip(1), {}} {
		for _, handler := range []listener.Handler{fail, undecodable, decode} {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				_, err := c.AppendOne(t.Context(), stream, eventstore.Any, eventstore.JSONEvent("re\nnamed", "text"))
				require.NoError(t, err)
				l, err := listener.New(c, listener.Config{Name: "users", Stream: eventstore.AllStreams, Where: eventstore.Category("user"), OnFailure: policy}, handler)
				require.NoError(t, err)
				stop := start(t, l)
				time.Sleep(time.Minute)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				require.NotContains(t, l.Status().Held.String(), "\n")
				var failures int
				for _, err := range []error{l.Check(ctx, time.Second), l.WaitFor(ctx, stream, 0), stop()} {
					if err != nil {
						failures++
						require.Contains(t, err.Error(), `user-ann\nINFO`)
						require.NotContains(t, err.Error(), "\n")
					}
				}
				require.Positive(t, failures)
			})
		}
	}
}
