package listener_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// failingFrom returns a handler that fails for an event and all later ones.
func failingFrom(number int64, err error) listener.Handler {
	return func(_ context.Context, e eventstore.ResolvedEvent) error {
		if e.Event.Number >= number {
			return err
		}
		return nil
	}
}

// hourly is a backoff that is much longer than Config.SaveAfter.
func hourly() backoff.BackOff { return backoff.NewConstantBackOff(time.Hour) }

func TestHandledEventsAreSavedWhileALaterOneIsRetried(t *testing.T) {
	errs := map[string]error{"bug": errors.New("a bug"), "outage": listener.ErrStoreUnavailable}
	backoffs := map[string]func() backoff.BackOff{"default": nil, "hourly": hourly}
	for _, kind := range []string{"plain", "parallel", "batch"} {
		for errName, failure := range errs {
			for backoffName, newBackoff := range backoffs {
				if kind == "batch" && errName == "outage" {
					continue // the whole batch is retried, so no event is handled
				}

				t.Run(kind+"/"+errName+"/"+backoffName, func(t *testing.T) {
					bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
						write(t, c, 0, 5)
						store := &counting{Store: listener.MemoryStore()}
						cfg := listener.Config{Stream: "s", Store: store, Backoff: newBackoff}
						keepRunning(t, newOfKind(t, kind, c, cfg, failingFrom(3, failure)))
						want := []eventstore.Checkpoint{eventstore.After(2)}

						time.Sleep(time.Second + time.Millisecond)
						require.Equal(t, want, store.savedCheckpoints())

						time.Sleep(10 * time.Minute)
						require.Equal(t, want, store.savedCheckpoints())
					})
				})
			}
		}
	}
}

func TestAFailedSaveDoesNotHideTheErrorOfARetriedEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		bug := errors.New("a bug")
		store := &counting{Store: listener.MemoryStore()}
		store.failWith(errors.New("disk full"))
		l := newRunning(t, c, listener.Config{Stream: "s", Store: store}, failingFrom(3, bug))

		time.Sleep(time.Minute)
		status := l.Status()
		store.failWith(nil)
		require.Equal(t, "the handler fails", status.Problem)
		require.ErrorIs(t, status.LastError, bug)

		time.Sleep(time.Minute)
		require.Equal(t, []eventstore.Checkpoint{eventstore.After(2)}, store.savedCheckpoints())
	})
}

func TestAPatchSavesItsProgressWhileAnEventIsRetried(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		store := listener.MemoryStore()
		l := newRunning(t, c, listener.Config{Stream: "s", Store: store}, succeed)

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var saved eventstore.Checkpoint
		time.AfterFunc(2*time.Second, func() {
			saved, _ = store.Load(ctx, "s/patch/fix")
			cancel()
		})

		_, err := l.RunPatch(ctx, listener.PatchConfig{Name: "fix"}, failingFrom(3, errors.New("a bug")))
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, eventstore.After(2), saved)
	})
}

// slowSaves is a store whose saves take 3 s.
type slowSaves struct{ listener.Store }

func (s slowSaves) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	time.Sleep(3 * time.Second)
	return s.Store.Save(ctx, name, at)
}

func TestASaveDoesNotLengthenTheBackoffOfAnEvent(t *testing.T) {
	for _, failure := range []error{errors.New("a bug"), listener.ErrStoreUnavailable} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 5)
			attempts := make(chan time.Time, 2)
			cfg := listener.Config{Stream: "s", Store: slowSaves{listener.MemoryStore()}, Backoff: hourly}
			newRunning(t, c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
				if e.Event.Number < 3 {
					return nil
				}
				attempts <- time.Now()
				return failure
			})

			first := <-attempts
			second := <-attempts
			require.Equal(t, time.Hour, second.Sub(first))
		})
	}
}

// lockedSaves is a store whose saves block while a migration has locked its table.
type lockedSaves struct {
	listener.Store
	isLocked atomic.Bool
}

func (s *lockedSaves) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	for s.isLocked.Load() {
		if err := pause.For(ctx, time.Second); err != nil {
			return err
		}
	}
	return s.Store.Save(ctx, name, at)
}

// failingFor returns a handler that locks the store at its first call, and fails for event 3 during the next ten
// seconds.
func (s *lockedSaves) failingFor(failure error, isHandled *atomic.Bool) listener.Handler {
	var lockedAt time.Time
	return func(_ context.Context, e eventstore.ResolvedEvent) error {
		switch {
		case lockedAt.IsZero():
			lockedAt = time.Now()
			s.isLocked.Store(true)
		case e.Event.Number == 3 && time.Since(lockedAt) < 10*time.Second:
			return failure
		case e.Event.Number == 3:
			isHandled.Store(true)
		}
		return nil
	}
}

func TestABlockedSaveDoesNotEndTheRetriesOfAnEvent(t *testing.T) {
	for _, kind := range []string{"plain", "batch", "patch"} {
		for _, failure := range []error{errors.New("a bug"), listener.ErrStoreUnavailable} {
			t.Run(kind+"/"+failure.Error(), func(t *testing.T) {
				bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
					write(t, c, 0, 4)
					store := &lockedSaves{Store: listener.MemoryStore()}
					cfg := listener.Config{Stream: "s", Store: store}
					var isHandled atomic.Bool
					handler := store.failingFor(failure, &isHandled)

					var patching sync.WaitGroup
					if kind == "patch" {
						l := newRunning(t, c, cfg, succeed)
						patching.Go(func() {
							_, err := l.RunPatch(t.Context(), listener.PatchConfig{Name: "fix"}, handler)
							assert.NoError(t, err)
						})
					} else {
						keepRunning(t, newOfKind(t, kind, c, cfg, handler))
					}

					time.Sleep(time.Minute)
					assert.True(t, isHandled.Load())

					store.isLocked.Store(false)
					patching.Wait()
					time.Sleep(time.Minute)
					saved, err := store.Load(t.Context(), "s")
					require.NoError(t, err)
					require.Equal(t, eventstore.After(3), saved)
				})
			})
		}
	}
}
