package chief_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// trial is a test of one of the programs, with an account of its own.
type trial struct {
	*testing.T
	name string
	srv  *eventstoretest.Server
	key  string
}

// onAnyServer runs a test with each program. It uses a real server if the variables name one.
func onAnyServer(t *testing.T, test func(trial)) {
	t.Helper()
	srv := eventstoretest.Run(t)
	for name := range programs {
		t.Run(name, func(t *testing.T) { test(trial{t, name, srv, "zoë " + uuid.NewString()}) })
	}
}

// withFaults runs a test with each program, in virtual time.
func withFaults(t *testing.T, test func(trial)) {
	t.Helper()
	for name := range programs {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(trial{t, name, run(t, eventstoretest.InMemory()), "7"}) })
		})
	}
}

// start starts a process. s needs only what differs from the defaults.
func (t trial) start(s setup) program {
	if s.key = t.key; s.client == nil {
		s.client = t.srv.Client(t)
	}
	return programs[t.name](t.T, s)
}

func (t trial) stream() string { return "bank-" + t.key }

func (t trial) require(p program, id string, amount, want int64) {
	t.Helper()
	balance, err := p(t.Context(), id, amount)
	require.NoError(t, err)
	require.Equal(t, want, balance)
}

// once causes a fault for the next frame that has one of the commands.
func (t trial) once(fault eventstoretest.Fault, commands ...messages.Command) {
	var used atomic.Bool
	t.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if slices.Contains(commands, f.Command) && !used.Swap(true) {
			return fault
		}
		return eventstoretest.Pass
	})
}

// The call returns at once, says whether it may have stored something, and can be repeated.
func TestDecisionsWhenTheContextEnds(t *testing.T) {
	reads := []messages.Command{messages.ReadEvent, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward}
	for step, c := range map[string]struct {
		drop      []messages.Command
		isWaiting bool
		isUnknown bool
	}{
		"in the queue":           {isWaiting: true},
		"while it reads":         {drop: reads},
		"while it decides":       {},
		"before the append":      {drop: []messages.Command{messages.WriteEvents}, isUnknown: true},
		"before the reply to it": {drop: []messages.Command{messages.WriteEventsCompleted}, isUnknown: true},
	} {
		t.Run(step, func(t *testing.T) {
			withFaults(t, func(t trial) {
				t.require(t.start(setup{}), "", 10, 10)
				const limit = 500 * time.Millisecond
				var isSlow atomic.Bool
				isSlow.Store(c.drop == nil)
				p := t.start(setup{deciding: func() {
					if isSlow.Swap(false) {
						time.Sleep(limit + time.Millisecond)
					}
				}})
				var other sync.WaitGroup
				if c.isWaiting {
					other.Go(func() { _, err := p(t.Context(), "", 0); assert.NoError(t, err) })
					synctest.Wait()
				}
				t.once(eventstoretest.Drop, c.drop...)
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				startedAt := time.Now()
				_, err := p(ctx, "a", 5)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Equal(t, c.isUnknown, eventstore.MaybeApplied(err), "%v", err)
				require.LessOrEqual(t, time.Since(startedAt), limit+time.Millisecond)
				other.Wait()
				t.require(p, "a", 5, 15)
				t.require(t.start(setup{}), "", 1, 16)
			})
		})
	}
}

// The ids of the events show that they are stored, also if the client does not send the append again.
func TestDecisionsWhenAReplyIsLost(t *testing.T) {
	for _, attempts := range []int{1, 10} {
		withFaults(t, func(t trial) {
			p := t.start(setup{client: t.srv.Client(t, eventstore.WithMaxAttempts(attempts))})
			t.require(p, "", 10, 10)
			t.once(eventstoretest.Cut, messages.WriteEventsCompleted)
			t.require(p, "", 5, 15)
			t.require(p, "", 1, 16)
		})
	}
}

// Each request goes to both processes. There is money for half of them.
func TestDecisionsOfTwoProcesses(t *testing.T) {
	onAnyServer(t, func(t trial) {
		processes := []program{t.start(setup{}), t.start(setup{})}
		t.require(processes[0], "", 8, 8)
		var results [16][2]int64
		var all sync.WaitGroup
		for i := range results {
			for j, p := range processes {
				all.Go(func() {
					balance, err := p(t.Context(), fmt.Sprint("request ", i), -1)
					if results[i][j] = balance; errors.Is(err, errFunds) {
						results[i][j] = -1
					} else {
						assert.NoError(t, err)
					}
				})
			}
		}
		all.Wait()
		var balances []int64
		for _, r := range results {
			require.Equal(t, r[0], r[1], "both processes have the same result")
			balances = append(balances, r[0])
		}
		slices.Sort(balances)
		require.Equal(t, append(slices.Repeat([]int64{-1}, 8), 0, 1, 2, 3, 4, 5, 6, 7), balances)
	})
}

// No program decides with a part of the past. The last event of chief has the whole state.
func TestDecisionsOnATruncatedStream(t *testing.T) {
	onAnyServer(t, func(t trial) {
		p := t.start(setup{})
		t.require(p, "", 10, 10)
		t.require(p, "", -8, 2)
		t.require(p, "", 5, 7)
		require.NoError(t, t.srv.Client(t).TruncateBefore(t.Context(), t.stream(), 2))
		balance, err := t.start(setup{})(t.Context(), "", 0)
		if t.name == "chief" {
			require.NoError(t, err)
			require.EqualValues(t, 7, balance)
		} else {
			require.ErrorIs(t, err, eventsrc.ErrTruncated)
		}
		t.require(p, "", 1, 8) // it has all events in memory
	})
}

// The account begins again, also for later processes. A view of eventsrc does that only with AllowTruncated.
func TestDecisionsOnADeletedStream(t *testing.T) {
	onAnyServer(t, func(t trial) {
		t.require(t.start(setup{isNewer: true}), "", 10, 10)
		_, err := t.srv.Client(t).Delete(t.Context(), t.stream(), eventstore.Any)
		require.NoError(t, err)
		if t.name == "eventsrc" {
			_, err = t.start(setup{})(t.Context(), "", 1)
			require.ErrorIs(t, err, eventsrc.ErrTruncated)
			return
		}
		t.require(t.start(setup{}), "a", 1, 1)
		t.require(t.start(setup{}), "", 2, 3)
		t.require(t.start(setup{}), "a", 1, 1)
	})
}

// After a restore, a decision uses the stored events, or the call fails. The backup has 10. The process has added 1000 since
// then, and another one adds 5 to the restored stream. So both streams have the same length.
func TestDecisionsAfterARestore(t *testing.T) {
	for _, moment := range []string{"before the call", "while it decides", "while it appends"} {
		t.Run(moment, func(t *testing.T) {
			withFaults(t, func(t trial) {
				var current atomic.Pointer[eventstoretest.Server]
				current.Store(t.srv)
				client := t.srv.Client(t, eventstore.WithDialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
					target, err := url.Parse(current.Load().URL())
					if err != nil {
						return nil, err
					}
					return current.Load().Dial(ctx, network, target.Host)
				}))
				restored, isDue := t, false
				restored.srv = run(t.T, eventstoretest.InMemory())
				p := t.start(setup{client: client, deciding: func() {
					if isDue {
						isDue = false
						t.srv.Cut()
						time.Sleep(500 * time.Millisecond)
					}
				}})
				t.require(p, "a", 10, 10)
				e, err := client.LastEvent(t.Context(), t.stream())
				require.NoError(t, err)
				_, err = restored.srv.Client(t).AppendOne(t.Context(), t.stream(), eventstore.NoStream,
					eventstore.EventData{ID: e.Event.ID, Type: e.Event.Type, JSON: e.Event.JSON, Data: e.Event.Data, Metadata: e.Event.Metadata})
				require.NoError(t, err)
				t.require(p, "b", 1000, 1010)
				t.require(restored.start(setup{}), "", 5, 15)

				switch current.Store(restored.srv); moment {
				case "before the call":
					t.srv.Cut()
					synctest.Wait()
				case "while it decides":
					isDue = true
				default:
					t.once(eventstoretest.Cut, messages.WriteEvents)
				}
				_, err = p(t.Context(), "", -900)
				if moment == "while it appends" {
					require.True(t, eventstore.MaybeApplied(err), "%v", err)
					require.ErrorContains(t, err, "backup")
					return
				}
				require.ErrorIs(t, err, errFunds)
				t.require(p, "b", 1000, 1015) // the request was lost with the restore
				t.require(p, "a", 10, 10)
			})
		})
	}
}

// The panic reaches its caller, and the callers behind it go on.
func TestDecisionsThatPanic(t *testing.T) {
	onAnyServer(t, func(t trial) {
		var calls, panics atomic.Int64
		p := t.start(setup{deciding: func() {
			if calls.Add(1)%3 == 0 {
				panic("broken")
			}
		}})
		var all sync.WaitGroup
		for range 12 {
			all.Go(func() {
				defer func() {
					if recover() == "broken" {
						panics.Add(1)
					}
				}()
				_, err := p(t.Context(), "", 1)
				assert.NoError(t, err)
			})
		}
		all.Wait()
		require.GreaterOrEqual(t, panics.Load(), int64(4))
		t.require(t.start(setup{}), "", 0, 12-panics.Load())
	})
}

// Both versions store snapshots, and each repeats the requests of the other.
func TestDecisionsOfTwoVersions(t *testing.T) {
	onAnyServer(t, func(t trial) {
		versions := []program{t.start(setup{}), t.start(setup{isNewer: true})}
		for i := range int64(8) {
			id := fmt.Sprint("request ", i)
			t.require(versions[i%2], id, 1, i+1)
			t.require(versions[(i+1)%2], id, 1, i+1)
		}
		t.require(t.start(setup{}), "request 3", 1, 4)
		t.require(t.start(setup{isNewer: true}), "", -8, 0)
		_, err := versions[0](t.Context(), "", -1)
		require.ErrorIs(t, err, errFunds)
	})
}
