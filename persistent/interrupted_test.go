package persistent_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// A deployment ends Run while messages are handled. Nothing is wrong with them, so none is given back as failed: the
// next Run gets them, or another client after Close.
func TestTheEndOfRunIsNoFailureOfAMessage(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		deliver(p, id, 0, 0, 1)
		wantNaks(t, p, id, messages.NakPark, "not valid", 0) // the handler says so, also after the end of the context
		wantAcks(t, p, id, 1)
		time.Sleep(1500 * time.Millisecond) // until the third Run
		deliver(p, id, 0, 2)
		p.Want(messages.UnsubscribeFromStream) // without giving event 2 back
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var failures int
		g := join(t, c, persistent.Config{OnNotice: func(n persistent.Notice) {
			if n.Kind == persistent.NoticeFailed {
				failures++
			}
		}})
		run := func(workers int, h func(ctx context.Context, m *persistent.Message) error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.NoError(t, g.Run(ctx, workers, h))
		}
		run(2, func(ctx context.Context, m *persistent.Message) error {
			<-ctx.Done()
			if m.Event.Number == 0 {
				return &persistent.NackError{Action: persistent.ActionPark, Reason: "not valid"}
			}
			return errors.New("operation was canceled") // not all packages return the error of the context
		})
		var again []int64
		run(2, func(_ context.Context, m *persistent.Message) error {
			again = append(again, m.Event.Number)
			return nil
		})
		require.Equal(t, []int64{1}, again)
		run(1, func(ctx context.Context, _ *persistent.Message) error {
			<-ctx.Done()
			return ctx.Err()
		})
		require.Zero(t, failures)
		require.EqualValues(t, 1, g.Stats().Acked)
		closeTwice(t, g)
	})
}

// The connection is lost, and the server rejects the credentials once: the password was changed, or the server has not
// loaded its users yet.
func TestRejectedCredentialsDoNotEndAMembership(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		id := wantJoin(t, p)
		if p.Number == 1 {
			confirm(p, id)
			return
		}
		p.Send(messages.NotAuthenticated, id, "Not Authenticated")
		id = confirmJoin(t, p)
		deliver(p, id, 0, 0)
		wantAcks(t, p, id, 0)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		m, err := g.Recv(t.Context())
		require.NoError(t, err)
		require.NoError(t, m.Ack(t.Context()))
		closeTwice(t, g)
	})
}

// All workers hang, and the program has no OnNotice.
func TestAFullWindowIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		settings := persistent.DefaultSettings()
		settings.MessageTimeout = persistent.Never
		require.NoError(t, persistent.Create(t.Context(), c, stream, group, settings))
		_, err := c.Append(t.Context(), stream, eventstore.NoStream, []eventstore.EventData{{Type: "placed"}, {Type: "placed"}, {Type: "placed"}})
		require.NoError(t, err)
		g, err := persistent.Join(t.Context(), c, persistent.Config{Stream: stream, Group: group, Window: 2})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		require.NoError(t, g.Run(ctx, 2, func(ctx context.Context, _ *persistent.Message) error {
			<-ctx.Done()
			return ctx.Err()
		}))
		require.NoError(t, g.Close())
		require.Equal(t, 4, strings.Count(log.String(), "notice=WindowFull"), "at once, and after pauses of 1, 2 and 4 minutes")
	})
}

// A handler fails for an hour, and the program has no OnNotice.
func TestFailingHandlersAreLoggedAfterGrowingPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		settings := persistent.DefaultSettings()
		settings.MaxRetries = 10_000
		require.NoError(t, persistent.Create(t.Context(), c, stream, group, settings))
		_, err := c.Append(t.Context(), stream, eventstore.NoStream, []eventstore.EventData{{Type: "placed"}})
		require.NoError(t, err)
		g := join(t, c, persistent.Config{RetryDelay: time.Second})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		calls := 0
		require.NoError(t, g.Run(ctx, 1, func(context.Context, *persistent.Message) error {
			calls++
			if calls == 1 {
				panic("a mistake")
			}
			return errors.New("no route to the bank")
		}))
		require.NoError(t, g.Close())
		require.Greater(t, calls, 1000)
		require.Equal(t, 6, strings.Count(log.String(), `notice=Failed`), "after 0, 1, 3, 7, 15 and 31 minutes")
		require.Contains(t, log.String(), `err="no route to the bank"`)
		require.Regexp(t, `a mistake" stack=".*interrupted_test.go`, log.String())
	})
}

func TestAPanicAfterTheEndOfRunIsLogged(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		w.fill(2, 1)
		cfg := persistent.Config{Stream: stream, Group: group}
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, persistent.DefaultSettings())
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, sub.Run(ctx, 2, func(ctx context.Context, m *persistent.Message) error {
			<-ctx.Done()
			if m.Event.Number == 1 {
				panic("a mistake")
			}
			return ctx.Err()
		}))

		require.Zero(t, sub.Stats().Nacked)
		require.ElementsMatch(t, []string{"0@orders", "1@orders"}, w.drain(sub))
		require.Regexp(t, `event=1@orders .*a mistake" stack=".*interrupted_test.go`, w.log.String())
		require.Equal(t, 1, strings.Count(w.log.String(), "level="), "the error of the context is not logged")
	})
}
