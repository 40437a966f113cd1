package eventsrc_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// busyKey is the account 7 in a storage whose appends take a millisecond. Its callers are in one process.
type busyKey struct {
	*spy
	t        *testing.T
	stream   accountStream
	accounts accountView
	callers  sync.WaitGroup
}

func withBusyKey(t *testing.T, test func(*testing.T, *busyKey), opts ...eventsrc.StreamOption) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := &busyKey{t: t, spy: &spy{Storage: eventsrc.Memory(), beforeAppend: func(context.Context, string) error {
			time.Sleep(time.Millisecond)
			return nil
		}}}
		b.stream = eventsrc.NewStream(b.spy, "account", accountEvents, opts...)
		b.accounts = eventsrc.NewView(b.stream, accountConfig{Evolve: evolve})
		require.NoError(t, b.update(store(Deposited{1})))
		defer b.callers.Wait()
		test(t, b)
	})
}

func (b *busyKey) update(decide func(Account) ([]AccountEvent, error), opts ...eventsrc.WriteOption) error {
	_, err := b.accounts.Update(b.t.Context(), "7", decide, opts...)
	return err
}

// start starts a caller, and returns when it waits.
func (b *busyKey) start(call func()) {
	b.callers.Go(call)
	synctest.Wait()
}

// otherWriter stores an event as another process.
func (b *busyKey) otherWriter() {
	_, err := b.Storage.Append(b.t.Context(), "account-7", eventstore.Any, accountEvents.Encode(Deposited{1}))
	assert.NoError(b.t, err)
}

// Another process writes whenever the slow code runs, so each round with that code gets a conflict.
func TestASlowCallerMakesNoOtherOneFail(t *testing.T) {
	for name, call := range map[string]func(b *busyKey, slow func()) error{
		"function": func(b *busyKey, slow func()) error {
			return b.update(func(Account) ([]AccountEvent, error) { slow(); return []AccountEvent{Deposited{1}}, nil })
		},
		"encoding": func(b *busyKey, slow func()) error {
			return b.update(store(Deposited{1}), func(events typed.NewEvents) typed.NewEvents { slow(); return events })
		},
		"reading": func(b *busyKey, slow func()) error {
			view := eventsrc.NewView(b.stream, accountConfig{Evolve: func(a Account, _ accountEvent) Account { slow(); return a }, CacheSize: 1})
			_, err := view.Update(b.t.Context(), "7", store(Deposited{1}))
			return err
		},
	} {
		for _, takes := range []time.Duration{0, time.Millisecond, 60 * time.Millisecond, 300 * time.Millisecond, 2 * time.Second} {
			t.Run(fmt.Sprint(name, " of ", takes), func(t *testing.T) {
				withBusyKey(t, func(t *testing.T, b *busyKey) {
					for range 3 {
						b.start(func() { assert.NoError(t, b.update(store(Deposited{1}))) })
					}
					b.start(func() {
						err := call(b, func() { b.otherWriter(); time.Sleep(takes) })
						assert.ErrorIs(t, err, eventsrc.ErrTooManyConflicts)
					})
				}, eventsrc.WithBackoff(eventsrc.Delays())) // a single attempt
			})
		}
	}
}

func TestWaitingCallersPassASlowOneThatKeepsLosing(t *testing.T) {
	withBusyKey(t, func(t *testing.T, b *busyKey) {
		var calls atomic.Int64
		b.start(func() {
			err := b.update(slowly(60*time.Millisecond, func(Account) ([]AccountEvent, error) {
				calls.Add(1)
				b.otherWriter()
				return []AccountEvent{Deposited{1}}, nil
			}))
			assert.ErrorIs(t, err, eventsrc.ErrTooManyConflicts)
		})
		require.NoError(t, b.update(store(Deposited{1})))
		require.EqualValues(t, 3, calls.Load())
	})
}

// The other callers of the process go on after a second, and keep the value in memory up to date.
func TestTheAttemptLimitHoldsForACallThatIsOvertaken(t *testing.T) {
	withBusyKey(t, func(t *testing.T, b *busyKey) {
		done := make(chan struct{})
		defer close(done)
		for range 2 {
			b.start(func() {
				for {
					select {
					case <-done:
						return
					case <-time.After(10 * time.Millisecond):
						assert.NoError(t, b.update(store(Deposited{1})))
					}
				}
			})
		}
		calls := 0
		err := b.update(slowly(1101*time.Millisecond, func(Account) ([]AccountEvent, error) {
			if calls++; calls > 100 {
				return nil, errFunds
			}
			return []AccountEvent{Deposited{1}}, nil
		}))
		require.ErrorIs(t, err, eventsrc.ErrTooManyConflicts)
		require.Equal(t, 1+21, calls) // the first one has the value from memory
	})
}

// Another process writes before each append. An Insert among the callers needs no attempt.
func TestTheAttemptLimitHoldsForEachCallerOfARound(t *testing.T) {
	for _, attempts := range []int{2, 5, 21} {
		withBusyKey(t, func(t *testing.T, b *busyKey) {
			b.beforeAppend = func(context.Context, string) error {
				time.Sleep(time.Millisecond)
				b.otherWriter() //nolint:contextcheck // another process
				return nil
			}
			for i := range 20 {
				b.start(func() {
					if i%10 == 9 {
						_, err := b.stream.Save(t.Context(), "7", b.stream.Insert(Deposited{1}))
						assert.NoError(t, err)
						return
					}
					calls := 0
					err := b.update(func(Account) ([]AccountEvent, error) { calls++; return []AccountEvent{Deposited{1}}, nil })
					assert.GreaterOrEqual(t, calls, attempts)
					assert.LessOrEqual(t, calls, 2*attempts)
					assert.ErrorIs(t, err, eventsrc.ErrTooManyConflicts)
				})
			}
		}, eventsrc.WithBackoff(eventsrc.FullJitter(attempts-1, time.Millisecond, 1)))
	}
}
