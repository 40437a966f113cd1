package listener_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// droppingStore loses its connection to the database while away is set. Then the handler fails.
type droppingStore struct {
	*memoryTxStore
	away *atomic.Bool
}

var errConnectionReset = errors.New("connection reset by peer")

func (s droppingStore) InTx(ctx context.Context, name string, do func(p *txData, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	err := s.memoryTxStore.InTx(ctx, name, do)
	if errors.Is(err, errConnectionReset) {
		err = fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, err)
	}
	return err
}

// The database is away for ten minutes. This is no failure of an event, whether the commit fails or a statement of the
// handler.
func TestAnOutageOfTheStoreIsNoFailureOfAnEvent(t *testing.T) {
	for name, policy := range map[string]listener.Policy{
		"stop": listener.RetryThenStop(1), "skip": listener.RetryThenSkip(1), "park": listener.RetryThenPark(2, "parked"),
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				var commitFails, away atomic.Bool
				s := droppingStore{newTxStore(), &away}
				s.before = func() error {
					if commitFails.Load() {
						return errors.New("the database is shutting down")
					}
					return nil
				}
				l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
					if away.Load() {
						return fmt.Errorf("insert: %w", errConnectionReset)
					}
					return record(ctx, p, e)
				}, func(cfg *listener.Config) { cfg.OnFailure = policy })
				stop := start(t, l)
				for i, outage := range []*atomic.Bool{&commitFails, &away} {
					outage.Store(true)
					write(t, c, 20*i, 20)
					time.Sleep(10 * time.Minute)
					synctest.Wait()
					status := l.Status()
					require.Equal(t, listener.StateRetrying, status.State)
					require.InDelta(t, 10*time.Minute, time.Since(status.Since), float64(time.Second))
					require.Error(t, status.LastError)
					require.Equal(t, "the store cannot be used", status.Problem)
					require.Equal(t, "the listener retries until the store recovers", status.Next)
					outage.Store(false)
					time.Sleep(time.Second)
					synctest.Wait()
					s.want(t, 0, 20*(i+1))
				}
				require.Zero(t, l.Status().GivenUp)
				require.Equal(t, listener.StateFollowing, l.Status().State)
				require.Empty(t, l.Status().Problem)
				require.NoError(t, stop())
			})
		})
	}
}

// A deferred constraint is checked by the commit. The event is not healthy, so the policy applies to it alone.
func TestARefusedCommitIsAFailureOfTheEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 10)
		s := newTxStore()
		written := int64(-1) // by the handler, in the present transaction
		s.before = func() error {
			if written == 5 {
				written = -1
				return fmt.Errorf("%w: duplicate key", listener.ErrCommitRefused)
			}
			return nil
		}
		l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			written = e.Event.Number
			return record(ctx, p, e)
		}, saveEvery(1), func(cfg *listener.Config) { cfg.OnFailure = listener.RetryThenSkip(2) })
		stop := start(t, l)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.EqualValues(t, 1, l.Status().GivenUp)
		require.NoError(t, stop())
		require.Equal(t, []int64{0, 1, 2, 3, 4, 6, 7, 8, 9}, s.data.applied)
	})
}

// flakyStore fails while down is set.
type flakyStore struct {
	listener.Store
	down atomic.Bool
}

var errDown = errors.New("the store is down")

func (s *flakyStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if s.down.Load() {
		return eventstore.Checkpoint{}, errDown
	}
	return s.Store.Load(ctx, name)
}

func (s *flakyStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if s.down.Load() {
		return errDown
	}
	return s.Store.Save(ctx, name, at)
}

// The store fails for two seconds while the listener stops, and while it continues after a pause.
func TestAShortOutageAtTheEndOrAfterAPause(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 10)
		s := &flakyStore{Store: listener.MemoryStore()}
		outage := func() {
			s.down.Store(true)
			time.AfterFunc(2*time.Second, func() { s.down.Store(false) })
		}
		var got seen
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: s, Backoff: constant}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		outage()
		at, err := l.Pause(t.Context())
		require.NoError(t, err, "the checkpoint is saved when the store works again")
		require.Equal(t, eventstore.After(9), at)
		outage()
		require.NoError(t, l.Resume(t.Context()))
		write(t, c, 10, 10)
		time.Sleep(5 * time.Second)
		synctest.Wait()
		got.want(t, 0, 20)
		write(t, c, 20, 10)
		synctest.Wait()
		outage()
		require.NoError(t, stop())
		at, err = s.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(29), at)
	})
}

// The client gives up its calls after two attempts, and the server is away for longer. The listener must not end.
func TestAListenerGoesOnWhenTheAttemptsOfTheClientAreSpent(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, writer *eventstore.Client) {
		var got seen
		c := srv.Client(t, eventstore.WithMaxAttempts(2))
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s"}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		end := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Conn > 2 {
				return eventstoretest.Cut
			}
			return eventstoretest.Pass
		})
		srv.Cut()
		time.Sleep(testenv.ByLane(15*time.Second, time.Minute))
		end()
		write(t, writer, 0, 5)
		time.Sleep(time.Minute)
		synctest.Wait()
		got.want(t, 0, 5)
		require.NoError(t, stop())
	})
}

// RetryForever calls the handler until it succeeds, also if the waits of the configuration end.
func TestRetryForeverGoesOnWhenTheBackoffStops(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		var got seen
		works := time.Now().Add(time.Hour)
		l, err := listener.New(c, listener.Config{
			Name: "l", Stream: "s", Backoff: func() backoff.BackOff { return backoff.WithMaxRetries(constant(), 3) },
		}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if time.Now().Before(works) {
				return errors.New("not yet")
			}
			return got.handle(ctx, e)
		})
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(time.Hour + time.Minute)
		synctest.Wait()
		got.want(t, 0, 3)
		require.NoError(t, stop())
	})
}

// A handler fails for a day. The log says so at once and then ever more rarely, and says when it works again.
func TestALastingProblemIsLoggedAfterGrowingPauses(t *testing.T) {
	testenv.FullLaneOnly(t)
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
		var log bytes.Buffer
		c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		write(t, c, 0, 3)
		works := time.Now().Add(24 * time.Hour)
		l, err := listener.New(c, listener.Config{Name: "balances", Stream: "s"}, func(context.Context, eventstore.ResolvedEvent) error {
			if time.Now().Before(works) {
				return errors.New("no such table: balances")
			}
			return nil
		})
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(25 * time.Hour)
		synctest.Wait()
		require.NoError(t, stop())
		const says = `msg="a listener has a problem" listener=balances problem="the handler fails"`
		require.InDelta(t, 29, strings.Count(log.String(), says), 2)
		require.Contains(t, log.String(), `err="no such table: balances" next="the listener retries according to Config.OnFailure"`)
		require.Equal(t, 1, strings.Count(log.String(), `msg="a listener recovered from a problem" listener=balances problem="the handler fails" after=24h0m`))
	})
}

// The server does not run its projections, so the stream of the category stays empty. The status and the log name the
// options that start them.
func TestAListenerOfAnEmptyCategoryIsNotSilent(t *testing.T) {
	for _, parallel := range []int{1, 4} {
		bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
			var log bytes.Buffer
			c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			var got seen
			l, err := listener.New(c, listener.Config{Stream: "$ce-account", Parallel: parallel}, got.handle)
			require.NoError(t, err)
			stop := start(t, l)
			const options = "RunProjections=System and StartStandardProjections=true"
			require.ErrorContains(t, l.Status().LastError, options)
			require.Equal(t, "the stream has no events", l.Status().Problem)
			time.Sleep(10*time.Minute + time.Second)
			_, err = c.Append(t.Context(), "$ce-account", eventstore.NoStream, []eventstore.EventData{{Type: "late"}})
			require.NoError(t, err)
			synctest.Wait()
			require.NoError(t, l.Status().LastError)
			require.Empty(t, l.Status().Problem)
			require.NoError(t, stop())
			got.want(t, 0, 1)
			require.Equal(t, 4, strings.Count(log.String(), options), "at once, and after 1, 3 and 7 minutes")
			require.Contains(t, log.String(), `msg="a listener recovered from a problem" listener=$ce-account problem="the stream has no events" after=10m1s`)
		})
	}
}

// A program closes its client while a handler or a store fails. Run must end although the problem lasts.
func TestAClosedClientEndsTheRetries(t *testing.T) {
	for _, parallel := range []int{1, 4} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 2)
			l, err := listener.New(c, listener.Config{Stream: "s", Parallel: parallel}, func(context.Context, eventstore.ResolvedEvent) error {
				return errors.New("broken")
			})
			require.NoError(t, err)
			time.AfterFunc(time.Minute, func() { _ = c.Close() })
			require.ErrorIs(t, l.Run(t.Context()), eventstore.ErrClosed)
		})
	}
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 2)
		s := newTxStore()
		s.before = func() error { return errors.New("disk full") }
		time.AfterFunc(time.Minute, func() { _ = c.Close() })
		require.ErrorIs(t, newTx(t, c, s, record).Run(t.Context()), eventstore.ErrClosed)
	})
}
