package listener_test

// Several processes use the same checkpoint, or somebody changes it.

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// Two processes run listeners with the same name, and lose their connections. Each event is applied by one of them.
func TestTwoListenersOfOneNameApplyEachEventOnce(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 100)
		s := newTxStore()
		first, second := newTx(t, c, s, record, saveEvery(7)), newTx(t, srv.Client(t), s, record, saveEvery(3))
		stops := []func() error{start(t, first), start(t, second)}
		for i := range 50 {
			write(t, c, 100+10*i, 10)
			if i%10 == 5 {
				srv.Cut()
			}
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		s.want(t, 0, 600)
		require.EqualValues(t, 600, first.Status().Handled+second.Status().Handled)
		for _, stop := range stops {
			require.NoError(t, stop())
		}
	})
}

// Another process is far ahead. The listener skips the events before the new checkpoint, without a transaction for
// each.
func TestTxContinuesFromTheNewerCheckpoint(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 100)
		s := newTxStore()
		transactions := 0
		s.before = func() error { transactions++; return nil }
		s.load = func() {
			s.load = nil
			require.NoError(t, s.Save(t.Context(), "l", eventstore.After(79)))
		}
		l := newTx(t, c, s, record, saveEvery(10))
		stop := start(t, l)
		s.want(t, 80, 20)
		require.LessOrEqual(t, transactions, 4, "one to read the checkpoint, two for the events, and one for what was read ahead")
		require.EqualValues(t, 20, l.Status().Handled)
		require.NoError(t, stop())
	})
}

func TestTxFollowsACheckpointThatIsMovedBack(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 6)
		s := newTxStore()
		l := newTx(t, c, s, record, from(eventstore.At(1)))
		stop := start(t, l)
		s.want(t, 1, 5)
		for name, move := range map[string]struct {
			by    func()
			first int
		}{
			"moved":   {func() { s.data.checkpoints["l"] = eventstore.After(2) }, 3},
			"removed": {func() { delete(s.data.checkpoints, "l") }, 1},
		} {
			s.locked(t, func() { move.by(); s.data.applied = nil })
			at, _ := l.Status().Checkpoint.Number()
			write(t, c, int(at)+1, 1)
			time.Sleep(time.Minute)
			synctest.Wait()
			s.want(t, move.first, int(at)+2-move.first)
			require.NoError(t, l.Status().LastError, name)
		}
		require.NoError(t, stop())
	})
}

// The checkpoint where the first run begins is saved at once. The next run begins there, even if the first one has
// received no event.
func TestTxSavesTheStartOfTheFirstRun(t *testing.T) {
	for name, c := range map[string]struct {
		from        eventstore.Checkpoint
		there       int // events in the stream before the first run
		first, want int // events that are applied in the end
		remembered  eventstore.Checkpoint
	}{
		"the end":                    {eventstore.End, 5, 5, 2, eventstore.After(4)},
		"the end of an empty stream": {eventstore.End, 0, 0, 7, eventstore.At(0)},
		"an event number":            {eventstore.At(3), 5, 3, 4, eventstore.At(3)},
		"a future number":            {eventstore.After(5), 5, 6, 1, eventstore.After(5)},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, client *eventstore.Client) {
				if c.there > 0 {
					write(t, client, 0, c.there)
				}
				s := newTxStore()
				l := newTx(t, client, s, record, from(c.from), func(cfg *listener.Config) {
					cfg.OnFailure = listener.RetryThenStop(1)
				})
				s.before = func() error { s.before = nil; l.Stop(); return nil } // after the transaction that saves the start
				require.NoError(t, l.Run(t.Context()))
				s.locked(t, func() { require.Equal(t, c.remembered, s.data.checkpoints["l"]) })
				write(t, client, c.there, 7-c.there)
				require.NoError(t, start(t, newTx(t, client, s, record, from(c.from)))())
				s.want(t, c.first, c.want)
			})
		})
	}
}

// Both processes load before one of them has saved its start. The start of the second one is later. It must find the
// earlier start, so that the events in between are not lost.
func TestTwoProcessesFromEndBeginAtTheSameEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		s := newTxStore()
		s.load = func() {
			s.load = nil
			first := newTx(t, c, s, record, from(eventstore.End)) // the stream is empty at this time
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.NoError(t, first.Run(ctx))
			write(t, c, 0, 4)
		}
		second := newTx(t, c, s, record, from(eventstore.End))
		stop := start(t, second)
		time.Sleep(time.Second)
		synctest.Wait()
		require.ErrorContains(t, second.Status().LastError, `another process has moved the checkpoint: it is "at 0" now`)
		time.Sleep(time.Second)
		synctest.Wait()
		s.want(t, 0, 4)
		require.NoError(t, second.Status().LastError)
		require.NoError(t, stop())
	})
}

// A listener that begins at the end must save where that is, or the next run would begin at a later end.
func TestTxStartIsSavedWhenTheStoreWorksAgain(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		s := newTxStore()
		full := errors.New("disk full")
		s.before = func() error { return full }
		stop := start(t, newTx(t, c, s, record, from(eventstore.End)))
		require.EqualError(t, stop(), `listener "l": save the checkpoint after 4: disk full`)

		l := newTx(t, c, s, record, from(eventstore.End))
		stop = start(t, l)
		write(t, c, 5, 5)
		time.Sleep(time.Minute)
		require.ErrorIs(t, l.Status().LastError, full)
		s.locked(t, func() { s.before = nil })
		time.Sleep(time.Minute)
		synctest.Wait()
		s.want(t, 5, 5)
		require.NoError(t, l.Status().LastError)
		require.NoError(t, stop())
	})
}

// Handlers and commits fail, replies to commits are lost, connections are lost, and two listeners stop and start
// again. The environment variable SEEDS is the number of seeds, and SEED runs only one. A seed fixes the plan, but
// not the order in which goroutines run, so use -count=100 to repeat a failure.
func TestExactlyOnceUnderFire(t *testing.T) {
	for seed := range faultnet.Seeds(t, testenv.ByLane(5, 20)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				const events = 300
				random := rand.New(rand.NewPCG(seed, 1))
				write(t, c, 0, 1+random.IntN(100))
				s := newTxStore()
				calm := false
				odds := func(one int) bool { return !calm && random.IntN(one) == 0 } // called with the store locked
				fault := func() error {
					if odds(10) {
						return errors.New("random failure")
					}
					return nil
				}
				s.before, s.after = fault, fault
				handler := func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
					if err := record(ctx, p, e); err != nil || !odds(50) {
						return err
					}
					if odds(2) {
						panic("random failure")
					}
					time.Sleep(time.Millisecond)
					return errors.New("random failure")
				}
				var stops [2]func() error
				for i := range stops {
					stops[i] = start(t, newTx(t, c, s, handler, saveEvery(1+random.IntN(20))))
				}
				for written := length(t, c); written < events; {
					var what, n int
					s.locked(t, func() { what, n = random.IntN(8), 1+random.IntN(20) })
					switch what {
					case 0:
						srv.Cut()
					case 1, 2:
						require.NoError(t, stops[what-1]())
						stops[what-1] = start(t, newTx(t, c, s, handler, saveEvery(n)))
					case 3:
						time.Sleep(time.Duration(n) * 100 * time.Millisecond)
					default:
						n = min(n, events-written)
						write(t, c, written, n)
						written += n
					}
				}
				s.locked(t, func() { calm = true })
				time.Sleep(time.Minute)
				synctest.Wait()
				s.want(t, 0, events)
				for _, stop := range stops {
					require.NoError(t, stop())
				}
			})
		})
	}
}

// length returns how many events the stream has.
func length(t *testing.T, c *eventstore.Client) int {
	t.Helper()
	e, err := c.ReadEvent(t.Context(), "s", eventstore.End)
	require.NoError(t, err)
	return int(e.Event.Number) + 1
}

// Another listener with the same name, but of another stream, saves first.
func TestACheckpointOfAnotherKindHidesNoEvent(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		foreign := eventstore.AfterPosition(eventstore.Position{Commit: 7, Prepare: 7})
		time.AfterFunc(time.Second, func() {
			require.NoError(t, r.store.Save(t.Context(), "l", foreign))
			write(t, r.client, 0, 3)
		})
		status := r.follow(listener.Config{}, record)
		require.ErrorIs(t, status.LastError, eventstore.ErrArgument)
		require.Equal(t, eventstore.Start, status.Checkpoint)
	})
}
