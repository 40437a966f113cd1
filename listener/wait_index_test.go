package listener_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

func TestWaitForWaitsForTheIndex(t *testing.T) {
	forEachIndex(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
		var got named
		l, err := listener.New(c, cfg, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		appendTo(t, c, "account-1", "a")
		require.NoError(t, waitBriefly(t, l, "account-1", 0))

		release := srv.HoldIndexes()
		appendTo(t, c, "account-1", "a")
		appendTo(t, c, "other-1", "b")
		here, there := waiting(t, l, "account-1", 1), waiting(t, stuckAt(t, c, cfg, nil), "account-1", 1)
		time.Sleep(2 * time.Minute)
		require.Empty(t, here)
		require.Empty(t, there)
		require.ErrorContains(t, waitBriefly(t, l, "account-1", 1), "behind the log")
		require.NoError(t, waitBriefly(t, l, "account-1", 0))
		release()
		require.NoError(t, <-here)
		require.Equal(t, []string{"0@account-1", "1@account-1"}, got.get())
		require.NoError(t, errors.Join(<-there, stop()))
	})
}

func TestWaitForAnEventThatTheIndexCannotHave(t *testing.T) {
	withIndexes(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "$a", "b")
		for _, stream := range []string{"account", "other-1", "$account-1"} {
			appendTo(t, c, stream, "a")
		}
		type event struct {
			stream string
			number int64
		}
		check := func(where eventstore.Filter, events ...event) {
			for _, e := range append(events, event{"account-1", 0}, event{"$account-1", 0}) {
				require.ErrorIs(t, waitBriefly(t, stuckAt(t, c, onAll(where), nil), e.stream, e.number), listener.ErrNotFollowed, e)
			}
		}
		check(eventstore.Category("account"), event{"other-1", 0}, event{"account", 0})
		check(eventstore.Category("a").Or("account"), event{"other-1", 0}, event{"account", 0})
		check(indexes["category index"], event{"other-1", 0})
		check(indexes["type index"], event{"account-1", 1})
		check(userIndex)
	})
}

func TestWaitForAnEventThatAUserDefinedIndexLeavesOut(t *testing.T) {
	withIndexes(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		l := stuckAt(t, c, onAll(userIndex), nil)
		stop := start(t, l)
		appendTo(t, c, "account-1", "a")
		appendTo(t, c, "other-1", "a")
		err := waitBriefly(t, l, "other-1", 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "has excluded the event and has no later one")
		appendTo(t, c, "account-1", "a")
		require.NoError(t, errors.Join(waitBriefly(t, l, "other-1", 0), stop()))
	})
}

// bury writes more events than a search of the log reads. No index of the tests has them.
func bury(t *testing.T, c *eventstore.Client) {
	t.Helper()
	time.Sleep(2 * time.Minute)
	for range 9 {
		appendTo(t, c, "other-1", slices.Repeat([]string{"b"}, 1000)...)
	}
}

// The checkpoint of the listener stays at the last event of the index, however long the log grows.
func TestWaitForAnOldEventOfAnIndex(t *testing.T) {
	forEachIndex(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
		l := stuckAt(t, c, cfg, nil)
		stop := start(t, l)
		appendTo(t, c, "account-1", "a")
		release := srv.HoldIndexes()
		appendTo(t, c, "account-1", "a")
		bury(t, c)
		require.NoError(t, waitBriefly(t, l, "account-1", 0))
		result := waiting(t, l, "account-1", 1)
		require.Empty(t, result)
		release()
		time.Sleep(time.Second)
		require.Len(t, result, 1)
		require.NoError(t, errors.Join(<-result, stop()))
	})
}

func TestWaitForACategoryDoesNotDependOnTheIndex(t *testing.T) {
	for _, grpc := range []string{"", "23.10", "26.1"} {
		t.Run("gRPC "+grpc, func(t *testing.T) {
			t.Setenv(string(testenv.GRPC), grpc)
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				defer srv.HoldIndexes()()
				open := make(chan struct{})
				l := stuckAt(t, c, onAll(eventstore.Category("account")), open)
				appendTo(t, c, "account-1", "stuck")
				bury(t, c)
				stop := start(t, l)
				result := waiting(t, l, "account-1", 0)
				require.Empty(t, result)
				close(open)
				time.Sleep(time.Minute)
				require.Len(t, result, 1)
				appendTo(t, c, "account-1", "a")
				require.NoError(t, errors.Join(<-result, waitBriefly(t, l, "account-1", 1), stop()))
			})
		})
	}
}

// A server sorts an index to read it from its end, and the bridge does that too when a forward read reaches the end.
func TestProbesAndWaitsReadNoBuiltInIndex(t *testing.T) {
	for _, where := range []eventstore.Filter{eventstore.Category("account"), indexes["category index"], indexes["type index"]} {
		withIndexes(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
			l := stuckAt(t, c, onAll(where), nil)
			stop := start(t, l)
			appendTo(t, c, "account-1", "a")
			bury(t, c)
			requests := countFrames(srv, "$idx-")
			require.NoError(t, errors.Join(l.Check(t.Context(), 0), catchUpWithin(t, l, time.Second), waitBriefly(t, l, "account-1", 0), stop()))

			appendTo(t, c, "account-1", "a")
			bury(t, c)
			require.ErrorContains(t, l.Check(t.Context(), 0), "1@account-1")
			require.ErrorIs(t, catchUpWithin(t, l, time.Second), context.DeadlineExceeded)
			require.ErrorIs(t, waitBriefly(t, l, "account-1", 1), context.DeadlineExceeded)
			require.Zero(t, requests.Load())
		})
	}
}

func TestAProbeOfAUserDefinedIndexReadsNoOtherFromItsEnd(t *testing.T) {
	withIndexes(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		l := stuckAt(t, c, onAll(userIndex), nil)
		appendTo(t, c, "other-1", "a")
		var backward atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.FilteredReadAllEventsBackward && bytes.Contains(f.Body, []byte("$idx-")) {
				backward.Add(1)
			}
			return renameUserIndex(f)
		})
		require.NoError(t, l.Check(t.Context(), 0))
		require.Zero(t, backward.Load())
	})
}

// countFrames counts the requests that contain a string.
func countFrames(srv *eventstoretest.Server, text string) *atomic.Int64 {
	var n atomic.Int64
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if !f.FromServer && bytes.Contains(f.Body, []byte(text)) {
			n.Add(1)
		}
		return eventstoretest.Pass
	})
	return &n
}
