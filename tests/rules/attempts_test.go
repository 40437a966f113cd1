package rules

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/typed"
)

type constructor func(*eventstore.Client, listener.Config, *database, listener.Handler) *listener.Listener

// troubleTime is how long a handler is in trouble. All policies below give up sooner.
const troubleTime = 20 * time.Second

var troubles = []struct {
	name     string
	act      func(*testing.T, *eventstore.Client) error
	isDown   bool // the store is down too
	isOutage bool // it does not count against the event
}{
	{name: "error", act: func(*testing.T, *eventstore.Client) error { return errors.New("a bug") }},
	{name: "panic", act: func(*testing.T, *eventstore.Client) error { panic("a bug") }},
	{name: "nil pointer", act: func(*testing.T, *eventstore.Client) error { return (*listener.HandlerError)(nil) }},
	{name: "own cancellation", act: func(*testing.T, *eventstore.Client) error { return context.Canceled }},
	{name: "ErrArgument", act: func(*testing.T, *eventstore.Client) error { return eventstore.ErrArgument }},
	{name: "ErrFenced of another store", act: func(*testing.T, *eventstore.Client) error { return listener.ErrFenced }},
	{name: "error of another listener", act: lostHeldRecords},
	{name: "ErrStoreUnavailable", isOutage: true, act: func(*testing.T, *eventstore.Client) error {
		return fmt.Errorf("search: %w", listener.ErrStoreUnavailable)
	}},
	{name: "key store", isOutage: true, act: func(*testing.T, *eventstore.Client) error { return &typed.KeysError{Err: errors.New("sealed")} }},
	{name: "database down", isOutage: true, isDown: true, act: func(*testing.T, *eventstore.Client) error { return errors.New("connection refused") }},
}

// lostHeldRecords returns the error of waiting for another listener, whose records of held events were deleted.
func lostHeldRecords(t *testing.T, c *eventstore.Client) error {
	store := listener.MemoryStore()
	must(0, store.Save(t.Context(), "other", parse("after 0 held 5")))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	return must(listener.New(c, listener.Config{Name: "other", Stream: "orders", Store: store}, ignore)).Check(ctx, time.Hour)
}

func failures(t *testing.T, c *eventstore.Client) (list []listener.Failure) {
	for f, err := range listener.Failures(t.Context(), c, listener.SkippedStream(name)) {
		list = append(list, must(f, err))
	}
	return list
}

// Whether a failed call counts against its event depends on neither the kind of handler nor the policy.
func TestAttempts(t *testing.T) {
	for _, in := range troubles {
		troubled := func(t *testing.T, c *eventstore.Client, db *database) (_ listener.Handler, isHandled *atomic.Bool) {
			isHandled = new(atomic.Bool)
			end := sync.OnceValue(func() time.Time { return time.Now().Add(troubleTime) })
			return func(context.Context, eventstore.ResolvedEvent) error {
				if in.isDown {
					db.downUntil.Store(end().UnixNano())
				}
				if time.Now().Before(end()) {
					return in.act(t, c)
				}
				isHandled.Store(true)
				return nil
			}, isHandled
		}

		for policyName, policy := range map[string]listener.Policy{
			"forever": listener.RetryForever, "stop": listener.RetryThenStop(2), "skip": listener.RetryThenSkip(2), "hold": listener.RetryThenHold(2),
		} {
			cfg := listener.Config{Name: name, Stream: "orders", OnFailure: policy}
			counts := !in.isOutage && policyName != "forever"
			for _, w := range ways {
				cell(t, in.name, w.name+" "+policyName, func(t *testing.T, c *eventstore.Client) {
					add(t, c, "orders", 1)
					db := newDatabase()
					h, isHandled := troubled(t, c, db)
					err := w.new(t, c, cfg, db, h).Run(within(t, 59*time.Second))
					if counts && policyName == "stop" {
						require.ErrorAs(t, err, new(*listener.HandlerError))
						return
					}
					require.NoError(t, err)
					require.Equal(t, !counts, isHandled.Load(), "the event is handled")
					require.Equal(t, counts, len(failures(t, c)) == 1, "the event is a failure")
				})
			}

			switch policyName {
			case "stop", "forever":
				cell(t, in.name, "RunPatch "+policyName, func(t *testing.T, c *eventstore.Client) {
					add(t, c, "orders", 1)
					db := newDatabase()
					h, _ := troubled(t, c, db)
					_, err := newPlain(c, cfg, db, ignore).RunPatch(within(t, time.Hour), listener.PatchConfig{Until: eventstore.End}, h)
					require.Equal(t, counts, err != nil, err)
					require.Equal(t, counts, errors.As(err, new(*listener.HandlerError)), err)
				})
			case "skip", "hold":
				for column, newListener := range map[string]constructor{"New": newPlain, "NewTx": newTx} {
					cell(t, in.name, column+" again after "+policyName, func(t *testing.T, c *eventstore.Client) {
						add(t, c, "orders", 1)
						db := newDatabase()
						require.NoError(t, newListener(c, cfg, db, fail).Run(within(t, 5*time.Second)))
						h, isHandled := troubled(t, c, db)
						l := newListener(c, cfg, db, h)
						if policyName == "hold" { // the next round of retries comes after the trouble
							require.NoError(t, l.Run(within(t, 2*time.Minute)))
							require.True(t, isHandled.Load())
							return
						}
						must(l.ReplayFailed(within(t, time.Hour)))
						require.Equal(t, !counts, isHandled.Load(), "the event is handled")
						require.Equal(t, counts, len(failures(t, c)) == 1, "the event is a failure")
					})
				}
			}
		}

		// The server counts the retries of a worker, so there an outage counts too.
		cell(t, in.name, "worker", func(t *testing.T, c *eventstore.Client) {
			add(t, c, "orders", 1)
			h, isHandled := troubled(t, c, newDatabase())
			settings := persistent.DefaultSettings()
			settings.MaxRetries = 2
			sub := must(persistent.CreateAndJoin(t.Context(), c, persistent.Config{Stream: "orders", Group: "group"}, settings))
			defer func() { _ = sub.Close() }()
			require.NoError(t, sub.RunEvents(within(t, time.Minute), 1, h))
			require.False(t, isHandled.Load())
			must(c.LastEvent(t.Context(), "$persistentsubscription-orders::group-parked"))
		})
	}
}

// An error after a stop says nothing about the event, which the next run gets again.
func TestAttemptsAtAStop(t *testing.T) {
	for policyName, policy := range map[string]listener.Policy{"stop": listener.RetryThenStop(1), "skip": skip, "hold": listener.RetryThenHold(1)} {
		for _, w := range ways {
			cell(t, policyName, w.name, func(t *testing.T, c *eventstore.Client) {
				add(t, c, "orders", 1)
				db, cfg := newDatabase(), listener.Config{Name: name, Stream: "orders", OnFailure: policy}
				require.NoError(t, w.new(t, c, cfg, db, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
					<-ctx.Done()
					return errors.New("the connection was closed")
				}).Run(within(t, 5*time.Second)))
				require.Empty(t, failures(t, c))

				var got seen
				require.NoError(t, w.new(t, c, cfg, db, got.handle).Run(within(t, 5*time.Second)))
				require.Equal(t, []int64{0}, got.numbers())
			})
		}
	}
}
