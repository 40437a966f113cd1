package persistent_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// A program closes its subscription or its client when it gets a notice. Close must return, and Run must end.
func TestOnNoticeMayClose(t *testing.T) {
	for _, kind := range []persistent.Kind{persistent.NoticeLost, persistent.NoticeRejoined, persistent.NoticeFailed} {
		for _, closesClient := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				c := srv.Client(t)
				require.NoError(t, persistent.Create(t.Context(), c, stream, group, persistent.DefaultSettings()))
				_, err := c.Append(t.Context(), stream, eventstore.NoStream, []eventstore.EventData{{Type: "placed"}, {Type: "placed"}})
				require.NoError(t, err)
				var g *persistent.Subscription
				g, err = persistent.Join(t.Context(), c, persistent.Config{Stream: stream, Group: group, OnNotice: func(n persistent.Notice) {
					switch {
					case n.Kind != kind:
					case closesClient:
						_ = c.Close()
					default:
						_ = g.Close()
					}
				}})
				require.NoError(t, err)
				err = g.Run(t.Context(), 2, func(context.Context, *persistent.Message) error {
					srv.Cut()
					return errors.New("broken")
				})
				if closesClient {
					require.ErrorIs(t, err, eventstore.ErrClosed)
				} else {
					require.NoError(t, err)
				}
				_ = g.Close()
			})
		}
	}
}

// The server drops the worker after each confirmation, so the backoff grows to seconds.
func TestRecvDoesNotOutlastCloseAfterADrop(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		for {
			f, err := p.Reader.Next()
			if err != nil {
				return
			}
			if f.Command == messages.ConnectToPersistentSubscription {
				confirm(p, f.ID)
				drop(p, f.ID, 0)
			}
		}
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		begun := time.Now()
		time.AfterFunc(time.Minute, func() { _ = g.Close() })

		_, err := g.Recv(t.Context())
		require.ErrorIs(t, err, eventstore.ErrClosed)
		require.Equal(t, time.Minute, time.Since(begun))
	})
}

func TestShortDeadlinesDoNotShortenTheBackoff(t *testing.T) {
	var joins atomic.Int64
	runScript(t, func(p *scripted.Peer) {
		for {
			f, err := p.Reader.Next()
			if err != nil {
				return
			}
			if f.Command == messages.ConnectToPersistentSubscription {
				joins.Add(1)
				confirm(p, f.ID)
				drop(p, f.ID, 0)
			}
		}
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		for range 100 {
			silent(t, g, 100*time.Millisecond)
		}
		require.InDelta(t, 9, joins.Load(), 3, "the backoff doubles from about 50 ms")
		closeTwice(t, g)
	})
}

func TestRunDoesNotOutlastCloseInALookup(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		sub := w.joinWithRetries(2)
		w.refuseReads(groupconfig.Stream)
		begun := time.Now()
		time.AfterFunc(time.Second, func() { _ = sub.Close() })

		w.failFor(sub, time.Minute)
		require.Equal(t, time.Second, time.Since(begun))
	})
}

// blockingRun runs handlers that wait for their context. It returns how long Run took after end, and its result.
func (w *world) blockingRun(sub *persistent.Subscription, handlers int, end func()) (time.Duration, error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Hour)
	defer cancel()

	done := make(chan error)
	go func() {
		done <- sub.RunEvents(ctx, handlers, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
			<-ctx.Done()
			return ctx.Err()
		})
	}()
	time.Sleep(time.Second)

	begun := time.Now()
	end()
	err := <-done
	return time.Since(begun), err
}

func TestRunEndsAlthoughAllHandlersAreBusy(t *testing.T) {
	const timeout = time.Minute
	deleteGroup := func(w *world) { require.NoError(w.t, persistent.Delete(w.t.Context(), w.client, stream, group)) }

	for name, way := range map[string]struct {
		end    func(w *world, sub *persistent.Subscription)
		want   error
		within time.Duration // beyond the timeout
	}{
		"Close":               {end: func(_ *world, sub *persistent.Subscription) { _ = sub.Close() }, within: time.Second},
		"Close of the client": {func(w *world, _ *persistent.Subscription) { _ = w.client.Close() }, eventstore.ErrClosed, 0},
		"Shutdown": {func(w *world, _ *persistent.Subscription) {
			require.NoError(w.t, w.client.Shutdown(w.t.Context()))
		}, eventstore.ErrClosed, 0},
		"a deletion": {func(w *world, _ *persistent.Subscription) { deleteGroup(w) }, persistent.ErrGroupNotFound, timeout + 15*time.Second},
		"an error of another Recv": {func(w *world, sub *persistent.Subscription) {
			deleteGroup(w)
			_, err := sub.Recv(w.t.Context())
			require.ErrorIs(w.t, err, persistent.ErrGroupNotFound)
		}, persistent.ErrGroupNotFound, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inWorlds(t, []setup{tcp2310, grpc261}, func(t *testing.T, w *world) {
				w.fill(2, 0)
				settings := settingsWith(func(s *persistent.Settings) { s.MessageTimeout = timeout })
				sub, err := persistent.CreateAndJoin(t.Context(), w.client, persistent.Config{Stream: stream, Group: group}, settings)
				require.NoError(t, err)
				defer func() { _ = sub.Close() }()

				took, err := w.blockingRun(sub, 2, func() { way.end(w, sub) })
				require.ErrorIs(t, err, way.want)
				require.GreaterOrEqual(t, took, timeout, "the handlers have time to finish")
				require.LessOrEqual(t, took, timeout+way.within)
			})
		})
	}
}

func TestCloseEndsABusyWorkerOfAGroupWithoutATimeout(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		w.fill(1, 0)
		settings := settingsWith(func(s *persistent.Settings) { s.MessageTimeout = persistent.Never })
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, persistent.Config{Stream: stream, Group: group}, settings)
		require.NoError(t, err)

		took, err := w.blockingRun(sub, 1, func() { require.NoError(t, sub.Close()) })
		require.NoError(t, err)
		require.Equal(t, 30*time.Second, took)
		require.Equal(t, []string{"0@" + stream}, w.drain(w.join(persistent.Config{Stream: stream, Group: group})))
	})
}

func TestAnOverdueHandlerKeepsItsGroup(t *testing.T) {
	inWorlds(t, []setup{tcp2310, grpc261}, func(t *testing.T, w *world) {
		w.fill(1, 0)
		sub := w.createAndJoin(persistent.Config{Stream: stream})

		took, err := w.blockingRun(sub, 1, func() {})
		require.NoError(t, err)
		require.Equal(t, time.Hour-time.Second, took)
		require.Zero(t, sub.Stats().Rejoins)
		require.NoError(t, sub.Close())
	})
}
