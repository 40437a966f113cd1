package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// latency is how long each append of a hotKey takes.
const latency = time.Second

// hotKey is the account 7 with callers that wait for each other. An append of 10 cents is under way when the test begins.
type hotKey struct {
	eventsrc.Storage
	t        *testing.T
	stream   accountStream
	accounts accountView
	callers  sync.WaitGroup

	mu      sync.Mutex
	fault   func(events []eventstore.EventData) (stored int, err error) // for the next append
	appends []int                                                       // the number of events in each, after the first
	results []string
}

func withHotKey(t *testing.T, storage func(*testing.T) eventsrc.Storage, test func(*testing.T, *hotKey)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &hotKey{Storage: storage(t), t: t}
		h.stream, h.accounts = newAccounts(h, accountConfig{})
		h.update(t.Context(), store(Deposited{10}))
		h.appends = nil
		test(t, h)
	})
}

func inMemory(*testing.T) eventsrc.Storage { return eventsrc.Memory() }

func (h *hotKey) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	h.mu.Lock()
	fault := h.fault
	h.fault, h.appends = nil, append(h.appends, len(events))
	h.mu.Unlock()
	time.Sleep(latency)
	if fault != nil {
		if stored, err := fault(events); err != nil {
			if stored > 0 {
				_, _ = h.Storage.Append(ctx, stream, expected, events[:stored])
			}
			return eventstore.WriteResult{}, err
		}
	}
	return h.Storage.Append(ctx, stream, expected, events)
}

// start starts a caller, and returns when it waits. The result says how many appends it has waited for.
func (h *hotKey) start(call func() (any, error)) {
	h.mu.Lock()
	i, began := len(h.results), time.Now()
	h.results = append(h.results, "")
	h.mu.Unlock()
	h.callers.Go(func() {
		result := any("ended")
		defer func() {
			if v := recover(); v != nil {
				result = v
			}
			h.mu.Lock()
			defer h.mu.Unlock()
			h.results[i] = fmt.Sprint(result, " after ", time.Since(began).Truncate(latency))
		}()
		value, err := call()
		switch {
		case eventstore.MaybeApplied(err):
			result = "unknown"
		case errors.Is(err, errFunds):
			result = "refused"
		case err != nil:
			result = "failed"
		default:
			result = value
		}
	})
	synctest.Wait()
}

func (h *hotKey) update(ctx context.Context, decide func(Account) ([]AccountEvent, error), opts ...eventsrc.WriteOption) {
	h.start(func() (any, error) {
		after, err := h.accounts.Update(ctx, "7", decide, opts...)
		return after.Value.Cents, err
	})
}

func (h *hotKey) save(operations ...eventsrc.Operation[AccountEvent]) {
	h.start(func() (any, error) {
		result, err := h.stream.Save(h.t.Context(), "7", operations...)
		return fmt.Sprint("event ", result.Sequence), err
	})
}

// require waits for all callers.
func (h *hotKey) require(cents int64, appends []int, results ...string) {
	h.t.Helper()
	h.callers.Wait()
	require.Equal(h.t, appends, h.appends)
	if results != nil {
		require.Equal(h.t, results, h.results[1:])
	}
	_, other := newAccounts(h.Storage, accountConfig{})
	requireBalance(h.t, cents, other)
	requireBalance(h.t, cents, h.accounts)
}

func slowly(d time.Duration, decide func(Account) ([]AccountEvent, error)) func(Account) ([]AccountEvent, error) {
	return func(a Account) ([]AccountEvent, error) {
		time.Sleep(d)
		return decide(a)
	}
}

func TestWaitingCallersShareAnAppend(t *testing.T) {
	withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
		counts := eventsrc.NewView(h.stream, eventsrc.ViewConfig[AccountEvent, int64]{
			Evolve: func(sum int64, e accountEvent) int64 { return sum + e.Event.Number },
		})
		h.update(t.Context(), withdraw(6))
		h.update(t.Context(), withdraw(6))
		h.update(t.Context(), func(Account) ([]AccountEvent, error) { panic("broken") })
		h.update(t.Context(), func(Account) ([]AccountEvent, error) { runtime.Goexit(); return nil, nil })
		h.save(h.stream.Insert(Deposited{1}, Deposited{1}))
		h.save(h.stream.Insert(Deposited{100}), h.stream.IfSequence(0))
		h.save(h.stream.IfSequence(3, Deposited{1}), counts.If("7", func(sum int64) error { require.EqualValues(t, 1+2+3+4, sum); return nil }))
		h.update(t.Context(), withdraw(7), eventsrc.RequestID("a"))
		h.update(t.Context(), withdraw(7), eventsrc.RequestID("a"))
		h.require(0, []int{5}, "4 after 2s", "refused after 2s", "broken after 1s", "ended after 1s",
			"event 3 after 2s", "failed after 2s", "event 4 after 2s", "0 after 2s", "0 after 2s")
	})
}

// The first conflict is that of a value in memory, which does not count.
func TestEachCallerOfARoundCountsItsRetries(t *testing.T) {
	withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
		h.fault = func(events []eventstore.EventData) (int, error) {
			h.fault = h.otherWriter
			return h.otherWriter(events)
		}
		for range 2 {
			h.start(func() (any, error) {
				result, err := h.stream.Save(t.Context(), "7", h.accounts.If("7", func(Account) error { return nil }, Deposited{1}))
				return result.Retries, err
			})
		}
		h.require(22, []int{2, 2, 2}, "1 after 4s", "1 after 4s")
	})
}

func TestCallersWithoutAConditionGetNoConflict(t *testing.T) {
	withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
		h.fault = h.otherWriter
		h.save(h.stream.Insert(Deposited{1}))
		h.save(h.stream.Insert(Deposited{1}))
		h.update(t.Context(), withdraw(17))
		h.require(0, []int{2, 1}, "event 2 after 2s", "event 3 after 2s", "0 after 3s")
	})
}

// otherWriter is a fault: another process deposits 5 cents first.
func (h *hotKey) otherWriter([]eventstore.EventData) (int, error) {
	_, err := h.Storage.Append(h.t.Context(), "account-7", eventstore.Any, accountEvents.Encode(Deposited{5}))
	return 0, err
}

// Each caller of a round that fails gets its true result.
func TestARoundThatFails(t *testing.T) {
	unknown := &eventstore.OpError{Op: "append", Unknown: true, Err: eventstore.ErrTimeout}
	storing := func(n int, err error) func(*hotKey, []eventstore.EventData) (int, error) {
		return func(*hotKey, []eventstore.EventData) (int, error) { return n, err }
	}
	for name, c := range map[string]struct {
		fault   func(*hotKey, []eventstore.EventData) (int, error)
		cents   int64
		appends []int
		results string
	}{
		"a conflict":             {(*hotKey).otherWriter, 5, []int{4, 5}, "9 after 3s, 3 after 3s, 4 after 3s, 5 after 3s"},
		"stored without a reply": {storing(4, unknown), 6, []int{4}, "4 after 2s, refused after 2s, 5 after 2s, 6 after 2s"},
		"stored in part":         {storing(1, unknown), 6, []int{4, 3}, "4 after 2s, refused after 2s, 5 after 3s, 6 after 3s"},
		"cut inside a caller":    {storing(2, unknown), 7, []int{4, 1}, "4 after 2s, refused after 2s, unknown after 2s, 7 after 3s"},
		"it may still arrive":    {storing(0, unknown), 4, []int{4, 1}, "unknown after 2s, 4 after 3s, unknown after 2s, unknown after 2s"},
		"another writer has the place": {
			func(h *hotKey, _ []eventstore.EventData) (int, error) { _, _ = h.otherWriter(nil); return 0, unknown },
			5,
			[]int{4, 5},
			"9 after 3s, 3 after 3s, 4 after 3s, 5 after 3s",
		},
		"too large": {storing(0, eventstore.ErrTooLarge), 6, []int{4, 1, 2, 1}, "4 after 3s, refused after 3s, 5 after 4s, 6 after 5s"},
		"the storage panics": {
			func(*hotKey, []eventstore.EventData) (int, error) { panic("broken") },
			4,
			[]int{4, 1},
			"broken after 2s, 4 after 3s, broken after 2s, broken after 2s",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
				h.fault = func(events []eventstore.EventData) (int, error) { return c.fault(h, events) }
				h.update(t.Context(), withdraw(6))
				h.update(t.Context(), withdraw(6))
				h.update(t.Context(), store(Deposited{2}, Withdrawn{1}))
				h.update(t.Context(), store(Deposited{1}))
				h.require(c.cents, c.appends, strings.Split(c.results, ", ")...)
			})
		})
	}
}

// The append goes on for the others. A rejection that is not confirmed is no result.
func TestCallersLeaveARound(t *testing.T) {
	withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
		ctx, cancel := context.WithTimeout(t.Context(), latency+latency/2)
		defer cancel()
		h.update(ctx, withdraw(6))
		h.update(ctx, withdraw(6))
		h.update(t.Context(), withdraw(1))
		h.require(3, []int{2}, "unknown after 1s", "failed after 1s", "3 after 2s")
	})
}

func TestTheLimitsOfARound(t *testing.T) {
	for name, c := range map[string]struct {
		callers int
		decide  func(Account) ([]AccountEvent, error)
		appends []int
	}{
		"callers": {300, store(Deposited{0}), []int{256, 44}},
		"bytes":   {5, store(Opened{strings.Repeat("x", 100_000)}), []int{3, 2}},
		"time":    {5, slowly(4*time.Millisecond, store(Deposited{0})), []int{3, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
				for range c.callers {
					h.update(t.Context(), c.decide)
				}
				h.require(10, c.appends)
			})
		})
	}
}

// The slow caller keeps its place and its answer.
func TestARoundDoesNotWaitForASlowCaller(t *testing.T) {
	withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
		h.update(t.Context(), withdraw(1))
		h.update(t.Context(), slowly(900*time.Millisecond, withdraw(2)))
		h.update(t.Context(), withdraw(3))
		time.Sleep(2*latency + 200*time.Millisecond)
		synctest.Wait()
		require.Equal(t, "9 after 2s", h.results[1])
		h.require(4, []int{1, 1, 1}, "9 after 2s", "7 after 3s", "4 after 4s")
	})
	withHotKey(t, inMemory, func(t *testing.T, h *hotKey) { // its answer is for events that are not stored
		h.fault = h.otherWriter
		h.update(t.Context(), withdraw(10))
		h.update(t.Context(), slowly(900*time.Millisecond, withdraw(2)))
		h.require(3, []int{1, 1, 1})
	})
}

// A server recognizes repeated events only at the start of an append.
func TestEventsWithOwnIDsShareNoAppend(t *testing.T) {
	withHotKey(t, inMemory, func(t *testing.T, h *hotKey) {
		ownID := func(events typed.NewEvents) typed.NewEvents {
			events[0].ID = uuid.New()
			return events
		}
		h.update(t.Context(), withdraw(1))
		h.update(t.Context(), withdraw(1), ownID)
		h.update(t.Context(), withdraw(1))
		h.update(t.Context(), withdraw(1))
		h.require(6, []int{1, 1, 2})
	})
}

// The storage of the test wraps that of the client.
func TestCallersShareOnlyIfTheClientBatches(t *testing.T) {
	for batches, appends := range map[bool][]int{true: {3}, false: slices.Repeat([]int{1}, 3)} {
		withHotKey(t, func(t *testing.T) eventsrc.Storage {
			t.Helper()
			return eventsrc.On(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithBatches(batches)))
		}, func(t *testing.T, h *hotKey) {
			for range 3 {
				h.update(t.Context(), withdraw(1))
			}
			h.require(7, appends)
		})
	}
}
