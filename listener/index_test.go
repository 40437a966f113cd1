package listener_test

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// The embedded server has no user-defined indexes, so withIndexes serves this one as $idx-ce-account, whose name has the
// same length.
var userIndex = eventstore.StreamPrefix("$idx-user-accnt")

// indexes has filters that select the events of the type "a" in the streams of accounts.
var indexes = map[string]eventstore.Filter{
	"category index":     eventstore.StreamPrefix("$idx-ce-account"),
	"type index":         eventstore.StreamPrefix("$idx-et-a"),
	"user-defined index": userIndex,
}

type indexTest func(*testing.T, *eventstoretest.Server, *eventstore.Client, listener.Config)

// withIndexes runs a test in virtual time, over gRPC and with a server that has indexes.
func withIndexes(t *testing.T, test func(*testing.T, *eventstoretest.Server, *eventstore.Client)) {
	t.Helper()
	t.Setenv(string(testenv.GRPC), "26.1")
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		serveUserIndex(srv)
		test(t, srv, c)
	})
}

func serveUserIndex(srv *eventstoretest.Server) { srv.Intercept(renameUserIndex) }

func renameUserIndex(f *eventstoretest.Frame) eventstoretest.Fault {
	name := []byte("$idx-user-accnt")
	if !f.FromServer && bytes.Contains(f.Body, name) {
		return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, name, []byte("$idx-ce-account")))
	}
	return eventstoretest.Pass
}

func withFilter(t *testing.T, name string, where eventstore.Filter, test indexTest) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		withIndexes(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) { test(t, srv, c, onAll(where)) })
	})
}

func forEachIndex(t *testing.T, test indexTest) {
	t.Helper()
	for name, where := range indexes {
		withFilter(t, name, where, test)
	}
}

func forEachIndexAndCategory(t *testing.T, test indexTest) {
	t.Helper()
	forEachIndex(t, test)
	withFilter(t, "category", eventstore.Category("account"), test)
}

func onAll(where eventstore.Filter) listener.Config {
	return listener.Config{Name: "l", Stream: eventstore.AllStreams, Where: where, Store: listener.MemoryStore()}
}

func (s *named) get() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]string{}, s.names...)
}

func endOfLog(t *testing.T, c *eventstore.Client) eventstore.Checkpoint {
	t.Helper()
	last, err := c.LastEvent(t.Context(), eventstore.AllStreams)
	require.NoError(t, err)
	return last.Checkpoint()
}

// Each kind of listener runs and is restarted while the index lacks events, which the log has among others.
func TestNoListenerPassesWhatTheIndexLacks(t *testing.T) {
	type maker func(*testing.T, *eventstore.Client, listener.Config, listener.Handler) (*listener.Listener, error)
	for kind, newListener := range map[string]maker{
		"plain": func(_ *testing.T, c *eventstore.Client, cfg listener.Config, h listener.Handler) (*listener.Listener, error) {
			return listener.New(c, cfg, h)
		},
		"parallel": func(_ *testing.T, c *eventstore.Client, cfg listener.Config, h listener.Handler) (*listener.Listener, error) {
			cfg.Parallel = 4
			return listener.New(c, cfg, h)
		},
		"batch": func(_ *testing.T, c *eventstore.Client, cfg listener.Config, h listener.Handler) (*listener.Listener, error) {
			return listener.NewBatch(c, cfg, func(ctx context.Context, batch []eventstore.ResolvedEvent) (err error) {
				for _, e := range batch {
					err = errors.Join(err, h(ctx, e))
				}
				return err
			})
		},
		"transactions": func(_ *testing.T, c *eventstore.Client, cfg listener.Config, h listener.Handler) (*listener.Listener, error) {
			cfg.Store = nil
			return listener.NewTx(c, cfg, newTxStore(), func(ctx context.Context, _ *txData, e eventstore.ResolvedEvent) error { return h(ctx, e) })
		},
		"fan-out": func(t *testing.T, c *eventstore.Client, cfg listener.Config, h listener.Handler) (*listener.Listener, error) {
			cfg.Fanout = followedBy(t, c, cfg.Where) // it begins while the index is behind
			return listener.New(c, cfg, h)
		},
	} {
		t.Run(kind, func(t *testing.T) {
			forEachIndexAndCategory(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
				appendTo(t, c, "account-1", "a")
				release := srv.HoldIndexes()
				appendTo(t, c, "account-1", "a")
				appendTo(t, c, "other-1", "b")
				var got named
				l, err := newListener(t, c, cfg, got.handle)
				require.NoError(t, err)
				stop := start(t, l)
				appendTo(t, c, "account-1", "a")
				appendTo(t, c, "other-1", "b")
				time.Sleep(2 * time.Minute) // a checkpoint passes other events in this time
				require.NoError(t, stop())
				stop = start(t, l)
				time.Sleep(2 * time.Minute)
				release()
				appendTo(t, c, "account-1", "a")
				time.Sleep(time.Minute)
				require.Equal(t, []string{"0@account-1", "1@account-1", "2@account-1", "3@account-1"}, got.get())
				require.NoError(t, stop())
			})
		})
	}
}

// followedBy returns a fan-out of $all that has subscribed. It runs until the test ends.
func followedBy(t *testing.T, c *eventstore.Client, where eventstore.Filter) *listener.Fanout {
	t.Helper()
	f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: eventstore.AllStreams, Where: where})
	require.NoError(t, err)
	done := make(chan error)
	go func() { done <- f.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-done) })
	time.Sleep(5 * time.Second)
	require.True(t, f.Stats().Following)
	return f
}

func TestAConsumerOfAnIndexGetsTheEventsAfterItsStart(t *testing.T) {
	forEachIndexAndCategory(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
		release := srv.HoldIndexes()
		appendTo(t, c, "account-1", "a")
		consumer := followedBy(t, c, cfg.Where).Attach(listener.AttachOptions{Stream: "account-1"})
		defer func() { require.NoError(t, consumer.Close()) }()
		require.NoError(t, consumer.Ready(t.Context()))
		appendTo(t, c, "account-1", "a")
		time.Sleep(time.Minute)
		release()
		e, err := consumer.Recv(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 1, e.Event.Number)
	})
}

// A listener keeps its own subscription until the index has reached the start of the fan-out.
func TestAListenerOfAnIndexChangesToTheFanout(t *testing.T) {
	withIndexes(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		cfg := onAll(indexes["category index"])
		appendTo(t, c, "other-1", "b")
		cfg.Fanout = followedBy(t, c, cfg.Where)
		var pushed atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.StreamEventAppeared {
				pushed.Add(1)
			}
			return eventstoretest.Pass
		})
		stop := start(t, stuckAt(t, c, cfg, nil))
		for range 5 {
			appendTo(t, c, "account-1", "a")
			time.Sleep(time.Second)
		}
		require.EqualValues(t, 5+1, pushed.Load(), "only the first event is sent twice")
		require.NoError(t, stop())
	})
}

func TestReplayFailedOfAnIndex(t *testing.T) {
	forEachIndexAndCategory(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
		var got named
		failure := errors.New("broken")
		cfg.OnFailure = listener.RetryThenPark(1, "account-parked") // in the category, but an index has no links
		l, err := listener.New(c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			return errors.Join(failure, got.handle(ctx, e))
		})
		require.NoError(t, err)
		appendTo(t, c, "account-1", "a")
		stop := start(t, l)
		require.ErrorIs(t, waitBriefly(t, l, "account-1", 0), listener.ErrGivenUp)
		require.NoError(t, stop())
		failure = nil
		handled, err := l.ReplayFailed(t.Context())
		require.NoError(t, err)
		require.Equal(t, 1, handled)
		require.NoError(t, waitBriefly(t, l, "account-1", 0))
	})
}

func patched(t *testing.T, c *eventstore.Client, cfg listener.Config, patch listener.PatchConfig) ([]string, error) {
	t.Helper()
	var got named
	_, err := stuckAt(t, c, cfg, nil).RunPatch(t.Context(), patch, got.handle)
	return got.get(), err
}

func TestAPatchReadsWhatTheIndexLacksFromTheLog(t *testing.T) {
	withIndexes(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		from := endOfLogAfter(t, c, "other-1", "b")
		appendTo(t, c, "account-1", "a")
		defer srv.HoldIndexes()()
		appendTo(t, c, "account-1", "a", "$a", "ab")
		appendTo(t, c, "account", "b")
		appendTo(t, c, "accounts-1", "a")
		linkTo(t, c, "account-2", "0@account-1")
		until := endOfLogAfter(t, c, "$account-1", "a")
		appendTo(t, c, "account-1", "a")
		for name, want := range map[string][]string{
			"":                {"0@account-1", "1@account-1", "3@account-1"},
			"$idx-ce-account": {"0@account-1", "1@account-1", "3@account-1", "0@account"},
			"$idx-et-a":       {"0@account-1", "1@account-1", "0@accounts-1"},
			"$idx-all":        {"0@account-1", "1@account-1", "3@account-1", "0@account", "0@accounts-1"},
		} {
			cfg := onAll(eventstore.StreamPrefix(name))
			if name == "" {
				cfg.Where = eventstore.Category("account")
			}
			got, err := patched(t, c, cfg, listener.PatchConfig{From: from, Until: until})
			require.NoError(t, err, name)
			require.Equal(t, want, got, name)
			got, err = patched(t, c, cfg, listener.PatchConfig{From: from, Until: eventstore.End})
			require.NoError(t, err, name)
			require.Equal(t, append(want, "4@account-1"), got, name)
		}
	})
}

func endOfLogAfter(t *testing.T, c *eventstore.Client, stream string, types ...string) eventstore.Checkpoint {
	t.Helper()
	appendTo(t, c, stream, types...)
	return endOfLog(t, c)
}

func TestAPatchOfAUserDefinedIndexEndsWithinTheIndex(t *testing.T) {
	withIndexes(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		cfg := onAll(userIndex)
		appendTo(t, c, "account-1", "a")
		onlySystem := endOfLogAfter(t, c, "other-1", "$a")
		release := srv.HoldIndexes()
		appendTo(t, c, "account-1", "a")
		until := endOfLogAfter(t, c, "other-1", "a")

		got, err := patched(t, c, cfg, listener.PatchConfig{Name: "p", Until: until})
		require.ErrorContains(t, err, `the index "$idx-user-accnt" has no event at or after`)
		require.Empty(t, got, "it is refused before it begins")
		for _, end := range []eventstore.Checkpoint{eventstore.End, onlySystem} {
			got, err = patched(t, c, cfg, listener.PatchConfig{Name: "p", Until: end})
			require.NoError(t, err)
			require.Equal(t, []string{"0@account-1"}, got)
		}

		// An interrupted patch continues on a node whose index is behind.
		require.NoError(t, cfg.Store.Save(t.Context(), "l/patch-until/p", until))
		got, err = patched(t, c, cfg, listener.PatchConfig{Name: "p"})
		require.ErrorContains(t, err, "may be lagging behind the log")
		require.Equal(t, []string{"0@account-1"}, got)
		release()
		appendTo(t, c, "account-1", "a")
		got, err = patched(t, c, cfg, listener.PatchConfig{Name: "p"})
		require.NoError(t, err)
		require.Equal(t, []string{"1@account-1"}, got)
	})
}

func TestAMissingIndexIsAnError(t *testing.T) {
	withIndexes(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		cfg := onAll(eventstore.StreamPrefix("$idx-user-none"))
		until := endOfLogAfter(t, c, "account-1", "a")
		require.ErrorIs(t, stuckAt(t, c, cfg, nil).Run(t.Context()), eventstore.ErrStreamNotFound)
		_, err := patched(t, c, cfg, listener.PatchConfig{Until: until})
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
		require.NoError(t, cfg.Store.Save(t.Context(), "l/patch-until/p", until))
		_, err = patched(t, c, cfg, listener.PatchConfig{Name: "p"})
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound, "of a patch that continues")
	})
}

func TestAUserDefinedIndexCannotFilterAStream(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		_, err := listener.New(c, listener.Config{Stream: "s", Where: userIndex}, new(named).handle)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		_, err = listener.NewFanout(c, listener.FanoutConfig{Stream: "s", Where: userIndex})
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

func TestAnIndexAsTheStreamSaysWhatToUse(t *testing.T) {
	withIndexes(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "a")
		l := stuckAt(t, c, listener.Config{Stream: "$idx-ce-account"}, nil)
		stop := start(t, l)
		time.Sleep(time.Second)
		synctest.Wait()
		require.ErrorContains(t, l.Status().LastError, `subscribe to $all with the filter StreamPrefix("$idx-ce-account")`)
		require.NoError(t, stop())
	})
}
