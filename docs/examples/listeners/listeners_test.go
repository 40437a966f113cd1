// Package listeners_test has the code of reference/listener.md that needs no database.
package listeners_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// withEvents runs a test in virtual time, on a server that has four events.
func withEvents(t *testing.T, test func(*testing.T, *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		for _, event := range []string{"account-1 opened", "order-1 placed", "account-1 viewed", "account-2 opened"} {
			stream, eventType, _ := strings.Cut(event, " ")
			_, err := client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.JSONEvent(eventType, nil))
			require.NoError(t, err)
		}
		test(t, client)
	})
}

// forFiveMinutes returns a context that is done after that time.
func forFiveMinutes(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func auditConfig(client *eventstore.Client) listener.Config {
	return listener.Config{
		Name:   "audit",
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category("account"),
		Store:  listener.StreamStore(client, "checkpoint-"),
	}
}

// recorder has a handler that remembers its events, and fails for those of account-2 while failure is set.
type recorder struct {
	handled []string
	failure error
}

func (r *recorder) handle(_ context.Context, e eventstore.ResolvedEvent) error {
	if r.failure != nil && e.Event.Stream == "account-2" {
		return r.failure
	}
	r.handled = append(r.handled, e.Event.Stream+" "+e.Event.Type)
	return nil
}

// run runs a listener with a handler for five minutes.
func run(t *testing.T, client *eventstore.Client, cfg listener.Config, handle listener.Handler) *listener.Listener {
	t.Helper()
	l, err := listener.New(client, cfg, handle)
	require.NoError(t, err)
	require.NoError(t, l.Run(forFiveMinutes(t)))
	return l
}

func runAudit(ctx context.Context, client *eventstore.Client, out io.Writer) error {
	cfg := listener.Config{
		Name:   "audit",
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category("account"), // account-7, account-8 and so on
		Store:  listener.StreamStore(client, "checkpoint-"),
	}
	l, err := listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
		_, err := fmt.Fprintln(out, e.Event.Stream, e.Event.Type)
		return err
	})
	if err != nil {
		return err
	}
	return l.Run(ctx) // blocks until ctx is done
}

func TestAListenerContinuesAtItsCheckpoint(t *testing.T) {
	withEvents(t, func(t *testing.T, client *eventstore.Client) {
		var out strings.Builder
		for range 2 {
			require.NoError(t, runAudit(forFiveMinutes(t), client, &out))
			require.Equal(t, "account-1 opened\naccount-1 viewed\naccount-2 opened\n", out.String())
		}
	})
}

func TestNewBatchGetsTheStoredEventsAtOnce(t *testing.T) {
	withEvents(t, func(t *testing.T, client *eventstore.Client) {
		cfg := auditConfig(client)
		var sizes []int
		sendToWarehouse := func(_ context.Context, batch []eventstore.ResolvedEvent) error {
			sizes = append(sizes, len(batch))
			return nil
		}

		cfg.SaveEvery = 500 // the most events in a batch
		l, err := listener.NewBatch(client, cfg, func(ctx context.Context, batch []eventstore.ResolvedEvent) error {
			return sendToWarehouse(ctx, batch) // your function
		})
		require.NoError(t, err)
		require.NoError(t, l.Run(forFiveMinutes(t)))
		require.Equal(t, []int{3}, sizes)
	})
}

func TestWhereAndPickChooseTheEvents(t *testing.T) {
	withEvents(t, func(t *testing.T, client *eventstore.Client) {
		cfg := auditConfig(client)
		cfg.Stream = eventstore.AllStreams
		cfg.Where = eventstore.Category("account").Or("order")
		cfg.Pick = func(e eventstore.ResolvedEvent) bool {
			return e.Event != nil && e.Event.Type != "viewed"
		}

		var r recorder
		run(t, client, cfg, r.handle)
		require.Equal(t, []string{"account-1 opened", "order-1 placed", "account-2 opened"}, r.handled)
	})
}

func TestAFileStoreKeepsTheCheckpoint(t *testing.T) {
	t.Chdir(t.TempDir())
	withEvents(t, func(t *testing.T, client *eventstore.Client) {
		cfg := auditConfig(client)
		cfg.Store = listener.FileStore("checkpoints") // the file is checkpoints/audit.checkpoint

		var r recorder
		run(t, client, cfg, r.handle)
		run(t, client, cfg, r.handle)
		require.Len(t, r.handled, 3)
		require.FileExists(t, "checkpoints/audit.checkpoint")
	})
}

func printFailures(ctx context.Context, client *eventstore.Client, out io.Writer, stream string) error {
	for failure, err := range listener.Failures(ctx, client, stream) {
		if err != nil {
			return err
		}
		_, _ = fmt.Fprintf(out, "%d@%s failed %d times: %s\n", failure.Number, failure.Stream, failure.Attempts, failure.Error)
	}
	return nil
}

func TestASkippedOrParkedEventIsListedAndReplayed(t *testing.T) {
	skip := func(cfg listener.Config) listener.Config {
		cfg.OnFailure = listener.RetryThenSkip(5) // records the event in the stream skipped-audit
		return cfg
	}
	park := func(cfg listener.Config) listener.Config {
		cfg.OnFailure = listener.RetryThenPark(5, "parked-audit")
		return cfg
	}
	require.Equal(t, "skipped-audit", listener.SkippedStream("audit"))

	for stream, withPolicy := range map[string]func(listener.Config) listener.Config{"skipped-audit": skip, "parked-audit": park} {
		withEvents(t, func(t *testing.T, client *eventstore.Client) {
			ctx := t.Context()
			failures := func() string {
				var out strings.Builder
				require.NoError(t, printFailures(ctx, client, &out, stream))
				return out.String()
			}
			r := recorder{failure: errors.New("a bug")}
			l := run(t, client, withPolicy(auditConfig(client)), r.handle)
			require.Equal(t, "0@account-2 failed 5 times: a bug\n", failures())

			r.failure = nil
			handled, err := l.ReplayFailed(ctx) // the number of events that the handler has accepted
			require.NoError(t, err)
			require.Equal(t, 1, handled)
			require.Len(t, r.handled, 3)
			require.Empty(t, failures())
		})
	}
}

func TestAHandlerDropsAPoisonEvent(t *testing.T) {
	withEvents(t, func(t *testing.T, client *eventstore.Client) {
		r := recorder{failure: errors.New("a bug")}
		l := run(t, client, auditConfig(client), func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Stream == "account-2" && e.Event.Number == 0 {
				return nil // written by a faulty import
			}
			return r.handle(ctx, e)
		})
		require.NoError(t, l.CatchUp(forFiveMinutes(t)))
		require.Len(t, r.handled, 2)
	})
}

func TestAnOutageSkipsNoEvent(t *testing.T) {
	withEvents(t, func(t *testing.T, client *eventstore.Client) {
		errWarehouseDown := errors.New("the warehouse is down")
		backAt := time.Now().Add(2 * time.Minute)
		var r recorder
		sendEvent := func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if time.Now().Before(backAt) {
				return errWarehouseDown
			}
			return r.handle(ctx, e)
		}

		cfg := auditConfig(client)
		cfg.OnFailure = listener.RetryThenSkip(1)
		run(t, client, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			err := sendEvent(ctx, e) // your function, with your error errWarehouseDown
			if errors.Is(err, errWarehouseDown) {
				return fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, err)
			}
			return err
		})
		require.Len(t, r.handled, 3)
	})
}

func TestOnlyOneInstanceHandlesTheEvents(t *testing.T) {
	withEvents(t, func(t *testing.T, client *eventstore.Client) {
		ctx := forFiveMinutes(t)
		recorders := make([]recorder, 2)
		errs := make([]error, len(recorders))
		var instances sync.WaitGroup
		for i := range recorders {
			t.Setenv("POD_NAME", fmt.Sprint("audit-", i))
			cfg := auditConfig(client)
			cfg.Store = listener.StreamStore(client, "checkpoint-") // a store with leases

			cfg.Owner = os.Getenv("POD_NAME") // unique among the running instances
			cfg.ReclaimLease = cfg.Owner != ""
			l, err := listener.New(client, cfg, recorders[i].handle)
			require.NoError(t, err)
			instances.Go(func() { errs[i] = l.Run(ctx) })
		}
		instances.Wait()

		require.NoError(t, errors.Join(errs...))
		require.ElementsMatch(t, []int{0, 3}, []int{len(recorders[0].handled), len(recorders[1].handled)})
	})
}
