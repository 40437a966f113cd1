package listener_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

func newTx(t *testing.T, c *eventstore.Client, s listener.TxStore[*txData], h listener.TxHandler[*txData], change ...func(*listener.Config)) *listener.Listener {
	t.Helper()
	cfg := listener.Config{Name: "l", Stream: "s", Backoff: constant}
	for _, f := range change {
		f(&cfg)
	}
	l, err := listener.NewTx(c, cfg, s, h)
	require.NoError(t, err)
	return l
}

func saveEvery(n int) func(*listener.Config) {
	return func(cfg *listener.Config) { cfg.SaveEvery = n }
}

func from(checkpoint eventstore.Checkpoint) func(*listener.Config) {
	return func(cfg *listener.Config) { cfg.From = checkpoint }
}

func stopAfter(n int) func(*listener.Config) {
	return func(cfg *listener.Config) { cfg.OnFailure = listener.RetryThenStop(n) }
}

func TestBufferedEventsShareATransaction(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 25)
		s := newTxStore()
		l := newTx(t, c, s, record, saveEvery(10))
		stop := start(t, l)
		s.want(t, 0, 25)
		require.Equal(t, []int{10, 10, 5}, s.committed)
		for i := range 3 {
			write(t, c, 25+i, 1)
			synctest.Wait()
		}
		s.want(t, 0, 28)
		require.Equal(t, []int{10, 10, 5, 1, 1, 1}, s.committed)
		status := l.Status()
		require.EqualValues(t, 28, status.Handled)
		require.Equal(t, eventstore.After(27), status.Checkpoint)
		require.NoError(t, stop())

		stop = start(t, newTx(t, c, s, record))
		write(t, c, 28, 2)
		synctest.Wait()
		require.NoError(t, stop())
		s.want(t, 0, 30)
	})
}

// While the listener catches up, new events wait until the last page is read. This page is late. The events that were
// received before must be handled after SaveAfter, and no transaction may be open while the listener waits for the
// page.
func TestNoTransactionIsOpenWhileItWaitsForTheNetwork(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 600)
		s := newTxStore()
		other, pages := srv.Client(t), 0
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.ReadStreamEventsForward {
				return eventstoretest.Pass
			}
			s.locked(t, func() {}) // blocks forever if a transaction waits for this page
			if pages++; pages == 1 {
				write(t, other, 600, 1)
				return eventstoretest.Delay(time.Millisecond) // the new event arrives before the page
			}
			return eventstoretest.Delay(2500 * time.Millisecond)
		})
		started := time.Now()
		stop := start(t, newTx(t, c, s, record, saveEvery(1000), func(cfg *listener.Config) { cfg.PageSize = 500 }))
		time.Sleep(time.Minute)
		synctest.Wait()
		s.want(t, 0, 601)
		require.Equal(t, []int{500, 101}, s.committed)
		require.Equal(t, time.Millisecond+time.Second, s.times[0].Sub(started), "SaveAfter")
		require.NoError(t, stop())
	})
}

// NoticeCaughtUp arrives while the second transaction collects its events.
func TestOnCaughtUpIsCalledAfterTheCommit(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 6)
		s := newTxStore()
		calls := 0
		l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 0 {
				write(t, c, 6, 3) //nolint:contextcheck // the test writes, not the handler
				time.Sleep(time.Second)
			}
			return record(ctx, p, e)
		}, saveEvery(4), func(cfg *listener.Config) {
			cfg.OnCaughtUp = func(context.Context) {
				calls++
				s.want(t, 0, 8) //nolint:contextcheck // the test looks
			}
		})
		stop := start(t, l)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.Equal(t, 1, calls)
		s.want(t, 0, 9)
		require.Equal(t, []int{4, 4, 1}, s.committed)
		require.NoError(t, stop())
	})
}

func TestTxFailedEventDelaysOnlyLaterEvents(t *testing.T) {
	for name, poison := range map[string]func() error{
		"error": func() error { return errors.New("always fails") },
		"panic": func() error { panic("always fails") },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 10)
				s := newTxStore()
				for attempts := range 3 {
					calls := 0
					l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
						if err := record(ctx, p, e); err != nil || e.Event.Number != 5 {
							return err
						}
						calls++
						return poison()
					}, stopAfter(attempts+1))
					started := time.Now()
					err := l.Run(t.Context())
					require.Equal(t, time.Duration(attempts)*time.Second, time.Since(started))
					require.ErrorContains(t, err, "always fails")
					var failed *listener.HandlerError
					require.ErrorAs(t, err, &failed)
					require.EqualValues(t, 5, failed.Number)
					require.Equal(t, attempts+1, failed.Attempts)
					require.Equal(t, attempts+2, calls, "the failure among other events is no attempt")
					s.want(t, 0, 5)
					require.EqualValues(t, calls, l.Status().Failures)
				}
				stop := start(t, newTx(t, c, s, record))
				s.want(t, 0, 10)
				require.NoError(t, stop())
			})
		})
	}
}

func TestTxRetriedEventIsAppliedOnce(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 10)
		s := newTxStore()
		broken, fails := errors.New("broken"), 3
		l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			if err := record(ctx, p, e); err != nil || e.Event.Number != 5 || fails == 0 {
				return err
			}
			fails--
			return broken
		})
		stop := start(t, l)
		status := l.Status()
		require.Equal(t, listener.StateRetrying, status.State)
		require.Equal(t, broken, status.LastError, "without the text of the store")
		require.Equal(t, eventstore.After(4), status.Checkpoint)
		require.EqualValues(t, 5, status.Handled)
		time.Sleep(time.Minute)
		synctest.Wait()
		status = l.Status()
		require.Equal(t, listener.StateFollowing, status.State)
		require.NoError(t, status.LastError)
		require.EqualValues(t, 10, status.Handled)
		require.EqualValues(t, 3, status.Failures)
		s.want(t, 0, 10)
		require.NoError(t, stop())
	})
}

// A commit fails, or it succeeds and its reply is lost. The listener must read the checkpoint of the store to know.
func TestACommitThatFailsIsTriedAgain(t *testing.T) {
	full := errors.New("disk full")
	for name, set := range map[string]func(s *memoryTxStore, f func() error){
		"not committed": func(s *memoryTxStore, f func() error) { s.before = f },
		"committed":     func(s *memoryTxStore, f func() error) { s.after = f },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 10)
				s := newTxStore()
				fails := 4
				set(s, func() error {
					if fails == 0 {
						return nil
					}
					fails--
					return full
				})
				l := newTx(t, c, s, record, stopAfter(1))
				stop := start(t, l)
				time.Sleep(time.Minute)
				synctest.Wait()
				s.want(t, 0, 10)
				write(t, c, 10, 2)
				synctest.Wait()
				s.want(t, 0, 12)
				require.Equal(t, eventstore.After(11), l.Status().Checkpoint)
				require.NoError(t, stop())
			})
		})
	}
}

// careless is a store whose InTx does nothing.
type careless struct{ *memoryTxStore }

func (careless) InTx(context.Context, string, func(*txData, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	return nil
}

func TestInTxThatDoesNothingIsAnError(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		l := newTx(t, c, careless{newTxStore()}, record, stopAfter(1))
		require.ErrorContains(t, l.Run(t.Context()), "InTx returned nil without calling its callback")
		require.Zero(t, l.Status().Handled)
	})
}

func TestStopCommitsAfterTheCurrentEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 10)
		s := newTxStore()
		var l *listener.Listener
		l = newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 3 {
				l.Stop()
				time.Sleep(time.Second)
				require.NoError(t, ctx.Err(), "drivers would roll the transaction back")
			}
			return record(ctx, p, e)
		})
		require.NoError(t, l.Run(t.Context()))
		s.want(t, 0, 4)
		require.EqualValues(t, 4, l.Status().Handled)
	})
}

func TestAnInterruptedTransactionIsRolledBack(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 10)
		s := newTxStore()
		l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 3 {
				<-ctx.Done()
				return ctx.Err()
			}
			return record(ctx, p, e)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, l.Run(ctx))
		s.want(t, 0, 0)
		require.Zero(t, l.Status().Handled)
		require.Zero(t, l.Status().Failures)
	})
}

// Another process has locked the checkpoint forever.
func TestStopDoesNotWaitForeverForATransaction(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		s := newTxStore()
		stop := start(t, newTx(t, c, s, record))
		s.locked(t, func() {
			write(t, c, 0, 1)
			synctest.Wait()
			started := time.Now()
			require.NoError(t, stop())
			require.Equal(t, 5*time.Second, time.Since(started))
		})
		s.want(t, 0, 0)
	})
}

func TestEventsBeforeAHardDeleteAreHandled(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		s := newTxStore()
		l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 0 {
				time.Sleep(time.Second)
			}
			return record(ctx, p, e)
		})
		done := make(chan error, 1)
		go func() { done <- l.Run(t.Context()) }()
		synctest.Wait()
		write(t, c, 0, 1)
		write(t, c, 1, 5)
		_, err := c.HardDelete(t.Context(), "s", eventstore.Any)
		require.NoError(t, err)
		require.ErrorIs(t, <-done, eventstore.ErrStreamDeleted)
		s.want(t, 0, 6)
	})
}

func TestBadTxConfigurationsAreRefused(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		s, ok := newTxStore(), listener.Config{Stream: "s"}
		for says, make := range map[string]func() (*listener.Listener, error){
			"the client is nil":  func() (*listener.Listener, error) { return listener.NewTx(nil, ok, s, record) },
			"the handler is nil": func() (*listener.Listener, error) { return listener.NewTx[*txData](c, ok, s, nil) },
			"the store is nil":   func() (*listener.Listener, error) { return listener.NewTx(c, ok, nil, record) },
			"Stream is empty":    func() (*listener.Listener, error) { return listener.NewTx(c, listener.Config{}, s, record) },
			"Store must be nil": func() (*listener.Listener, error) {
				return listener.NewTx(c, listener.Config{Stream: "s", Store: listener.MemoryStore()}, s, record)
			},
		} {
			_, err := make()
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, says)
		}
	})
}
