package chaos_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// singleAttempt is a client that sends each append only once. The broken clients are built on it. All its other calls
// are those of the real client.
type singleAttempt struct {
	*eventstore.Client
	single *eventstore.Client
}

// appendOnce appends, and tries again only while the server certainly has not stored the events.
func (c *singleAttempt) appendOnce(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts []eventstore.CallOption) (r eventstore.WriteResult, unknown bool, err error) {
	for {
		r, err = c.single.Append(ctx, stream, expected, events, opts...)
		if unknown = eventstore.MaybeApplied(err); unknown || !errors.Is(err, eventstore.ErrRetriesExhausted) {
			return r, unknown, err
		}
	}
}

// newIDClient is broken on purpose. It repeats an append of unknown result with new event ids.
type newIDClient struct{ singleAttempt }

func (c *newIDClient) Append(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) (eventstore.WriteResult, error) {
	for {
		r, unknown, err := c.appendOnce(ctx, stream, expected, events, opts)
		if !unknown || ctx.Err() != nil {
			return r, err
		}
		events = slices.Clone(events)
		for i := range events {
			events[i].ID = uuid.New()
		}
	}
}

// assumingClient is broken on purpose. It takes a lost reply for a success and makes up the event numbers.
type assumingClient struct{ singleAttempt }

func (c *assumingClient) Append(ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData, opts ...eventstore.CallOption) (eventstore.WriteResult, error) {
	r, unknown, err := c.appendOnce(ctx, stream, expected, events, opts)
	if !unknown {
		return r, err
	}
	count := eventstore.ExpectedVersion(len(events))
	if expected >= eventstore.NoStream {
		return eventstore.WriteResult{First: expected + 1, Last: expected + count}, nil
	}
	e, look := c.ReadEvent(ctx, stream, eventstore.End)
	switch {
	case errors.Is(look, eventstore.ErrStreamNotFound):
		return eventstore.WriteResult{First: 0, Last: count - 1}, nil
	case look != nil:
		return r, err
	}
	last := eventstore.ExpectedVersion(e.Event.Number)
	return eventstore.WriteResult{First: last - count + 1, Last: last}, nil
}

var brokenClients = map[string]connector{
	"repeats appends with new ids": func(t *testing.T, srv *eventstoretest.Server, opts ...eventstore.Option) client {
		t.Helper()
		return &newIDClient{connectSingleAttempt(t, srv, opts)}
	},
	"takes a lost reply for a success": func(t *testing.T, srv *eventstoretest.Server, opts ...eventstore.Option) client {
		t.Helper()
		return &assumingClient{connectSingleAttempt(t, srv, opts)}
	},
}

func connectSingleAttempt(t *testing.T, srv *eventstoretest.Server, opts []eventstore.Option) singleAttempt {
	t.Helper()
	return singleAttempt{srv.Client(t, opts...), srv.Client(t, append(slices.Clone(opts), eventstore.WithMaxAttempts(1))...)}
}

// The checker must find mistakes of the broken clients, with the same plans that the real client passes.
func TestABrokenClientIsNotLinearizable(t *testing.T) {
	const plans = 20
	for name, connect := range brokenClients {
		t.Run(name, func(t *testing.T) {
			var caught []uint64
			for seed := uint64(1); seed <= plans; seed++ {
				h, _ := newPlan(seed).run(t, connect)
				require.Empty(t, h.problems, "unexpected errors with seed %d", seed)
				if wrong := h.check(); wrong != "" {
					require.Contains(t, wrong, "not linearizable")
					caught = append(caught, seed)
					if testenv.ByLane(true, false) { // the full lane also counts the plans that find the mistake
						break
					}
				}
			}
			t.Logf("the plans of the seeds %v found the mistake", caught)
			require.NotEmpty(t, caught, "no plan found the mistake of the broken client")
		})
	}
}
