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
