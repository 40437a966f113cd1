package listener_test

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// Two listeners share the events of a stream. Each continues after a restart, and its checkpoint passes the events of the
// other.
func TestPick(t *testing.T) {
	for name, parallel := range map[string]int{"one by one": 1, "parallel": 2} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				appendTo(t, c, "s", "even", "odd", "even", "odd")
				store := listener.MemoryStore()
				listen := func(kind string, got *named) *listener.Listener {
					l, err := listener.New(c, listener.Config{
						Name: kind, Stream: "s", Store: store, Parallel: parallel,
						Pick: func(e eventstore.ResolvedEvent) bool { return e.Event.Type == kind },
					}, got.handle)
					require.NoError(t, err)
					return l
				}
				var even, odd, patched named
				stopEven, l := start(t, listen("even", &even)), listen("odd", &odd)
				stopOdd := start(t, l)
				_, err := l.Patch(t.Context(), eventstore.Start, eventstore.End, patched.handle)
				require.NoError(t, err)
				time.Sleep(time.Minute)
				synctest.Wait()
				at, err := store.Load(t.Context(), "even")
				require.NoError(t, err)
				require.Equal(t, eventstore.After(3), at, "the last event is not one of its own")
				require.NoError(t, errors.Join(stopEven(), stopOdd()))
				appendTo(t, c, "s", "even", "odd")
				require.NoError(t, errors.Join(start(t, listen("even", &even))(), start(t, listen("odd", &odd))()))
				require.Equal(t, []string{"0@s", "2@s", "4@s"}, even.names)
				require.Equal(t, []string{"1@s", "3@s", "5@s"}, odd.names)
				require.Equal(t, []string{"1@s", "3@s"}, patched.names)
			})
		})
	}
}

func TestAPanicOfPickOrKeyEndsRunAndNamesTheEvent(t *testing.T) {
	pick := func(eventstore.ResolvedEvent) bool { panic("oh") }
	key := func(eventstore.ResolvedEvent) string { panic("oh") }
	for _, test := range []struct {
		callback string
		cfg      listener.Config
	}{
		{"Pick", listener.Config{Stream: "s", Pick: pick}},
		{"Pick", listener.Config{Stream: "s", Pick: pick, Parallel: 2}},
		{"Pick", listener.Config{Stream: "s", Pick: pick, Partitions: 2}},
		{"Key", listener.Config{Stream: "s", Key: key, Parallel: 2}},
		{"Key", listener.Config{Stream: "s", Key: key, Partitions: 2}},
	} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 1)
			err := newOfKind(t, "plain", c, test.cfg, succeed).Run(t.Context())
			require.ErrorContains(t, err, "event 0@s: Config."+test.callback+" panicked: oh")
			require.ErrorAs(t, err, new(*eventstore.PanicError))
		})
	}
}

// A checkpoint in a stream is an event of $all too. A listener that does not get it must not save a new one at once.
func TestSavesOfAnIdleListener(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "opened")
		cfg := listener.Config{Name: "l", Store: listener.StreamStore(c, "checkpoint-"), LeaseTTL: time.Hour}
		accounts(&cfg)
		l, err := listener.New(c, cfg, new(named).handle)
		require.NoError(t, err)
		stop := start(t, l)
		saves := func() int64 {
			e, err := c.LastEvent(t.Context(), "checkpoint-l")
			require.NoError(t, err)
			return e.Event.Number
		}
		time.Sleep(time.Minute)
		before := saves()
		time.Sleep(10 * time.Minute)
		require.LessOrEqual(t, saves()-before, int64(20))
		require.NoError(t, stop())
	})
}

// A listener that stops saves where it was, also after events that it does not get.
func TestStopAfterOtherEvents(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "opened")
		store := listener.MemoryStore()
		cfg := listener.Config{Name: "l", Store: store}
		accounts(&cfg)
		l, err := listener.New(c, cfg, new(named).handle)
		require.NoError(t, err)
		stop := start(t, l)
		appendTo(t, c, "other", "opened")
		last, err := c.LastEvent(t.Context(), "other")
		require.NoError(t, err)
		require.NoError(t, stop())
		at, err := store.Load(t.Context(), "l")
		require.NoError(t, err)
		position, ok := at.Position()
		require.True(t, ok)
		all, err := c.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		require.Equal(t, last.Event.ID, all.Event.ID)
		require.Equal(t, all.Position, position)
	})
}

func TestLoggerOfAListener(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var log bytes.Buffer
		l, err := listener.New(c, listener.Config{Stream: "s", Logger: slog.New(slog.NewTextHandler(&log, nil))}, new(named).handle)
		require.NoError(t, err)
		require.NoError(t, start(t, l)())
		require.Contains(t, log.String(), "a listener is starting without a checkpoint")
	})
}
