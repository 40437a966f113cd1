package admin_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/server"
)

func TestParkedByReason(t *testing.T) {
	inBubble(t, func(t *testing.T, s *fixture) {
		s.append("jobs", 4)
		s.create("jobs", "g")
		reasons, err := s.admin.ParkedByReason(t.Context(), "jobs", "g")
		require.NoError(t, err)
		require.Empty(t, reasons)

		s.park("jobs", "g", "größe", "größe", "größe", "stock")
		require.NoError(t, s.client.TruncateBefore(t.Context(), "jobs", 1))
		reasons, err = s.admin.ParkedByReason(t.Context(), "jobs", "g")
		require.NoError(t, err)
		var got []string
		for _, r := range reasons {
			_, reason, _ := strings.Cut(r.Reason, "\n")
			got = append(got, fmt.Sprintf("%d %s %d@%s %d", r.Count, reason, r.Oldest.Number, r.Oldest.Stream, r.Newest.Number))
		}
		require.Equal(t, []string{"3 größe 0@jobs 2", "1 stock 3@jobs 3"}, got)

		overHTTP, err := s.admin.Parked(t.Context(), "jobs", "g", 10)
		require.NoError(t, err)
		withClient, err := s.admin.WithClient(s.client).Parked(t.Context(), "jobs", "g", 10)
		require.NoError(t, err)
		require.Equal(t, overHTTP[:3], withClient[:3])
		require.Zero(t, overHTTP[3].Number, "of the message whose event is truncated")
	})
}

func TestParkedByReasonReadsALimitedNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{}, false)
		s.append("jobs", 1)
		link := eventstore.EventData{Type: "$>", Data: []byte("0@jobs"), Metadata: []byte(`{"reason":"x"}`)}
		_, err := s.client.Append(t.Context(), admin.ParkedStream("jobs", "g"), eventstore.Any, slices.Repeat([]eventstore.EventData{link}, 10_005))
		require.NoError(t, err)
		for want, a := range map[int64]*admin.Admin{10_000: s.admin, 1000: s.likeARealOldServer()} {
			reasons, err := a.ParkedByReason(t.Context(), "jobs", "g")
			require.NoError(t, err)
			require.Equal(t, want, reasons[0].Count)
			require.EqualValues(t, 10_004, reasons[0].Newest.Number)
		}
	})
}

func TestDiscardParkedUpTo(t *testing.T) {
	inBubble(t, func(t *testing.T, s *fixture) {
		ctx := t.Context()
		discard := func(stopAt, left int64) {
			t.Helper()
			require.NoError(t, s.admin.DiscardParkedUpTo(ctx, "jobs", "g", stopAt))
			n, err := s.admin.ParkedCount(ctx, "jobs", "g")
			require.NoError(t, err)
			require.Equal(t, left, n)
		}
		require.ErrorIs(t, s.admin.DiscardParkedUpTo(ctx, "jobs", "g", 1), admin.ErrNotFound)
		require.ErrorIs(t, s.admin.DiscardParkedUpTo(ctx, "jobs", "g", 0), eventstore.ErrArgument)
		s.append("jobs", 5)
		s.create("jobs", "g")
		discard(3, 0)
		s.park("jobs", "g", "a", "b", "c", "d", "e")
		discard(2, 3)
		discard(1, 3) // does not bring one back

		require.NoError(t, s.admin.ReplayParked(ctx, "jobs", "g"))
		time.Sleep(time.Second)
		require.Equal(t, "3", lagOf(s.group("jobs", "g")))
		s.park("jobs", "g", "c")
		discard(math.MaxInt64, 0)
		s.park("jobs", "g", "d", "e")
		n, counted := s.group("jobs", "g").Parked()
		require.True(t, counted)
		require.EqualValues(t, 2, n, "those that were parked later stay")
	})
}

func TestReplayParkedUpToDoesNothingWithoutParkedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{Dialect: server.Dialect261()}, true)
		ctx := t.Context()
		require.ErrorIs(t, s.admin.WithClient(s.client).ReplayParkedUpTo(ctx, "jobs", "g", 2), admin.ErrNotFound)

		s.append("jobs", 5)
		s.create("jobs", "g")
		s.park("jobs", "g", "a", "b", "c", "d", "e")
		require.NoError(t, s.admin.ReplayParked(ctx, "jobs", "g"))
		s.ack("jobs", "g", 5)

		var sent atomic.Bool
		a := s.adminOf(s.target, eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := s.network.Dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return replayWatcher{Conn: c, sent: &sent}, nil
		})).WithClient(s.client)
		require.NoError(t, a.ReplayParkedUpTo(ctx, "jobs", "g", 2))
		require.False(t, sent.Load())

		s.append("jobs", 1)
		s.park("jobs", "g", "f")
		require.NoError(t, a.ReplayParkedUpTo(ctx, "jobs", "g", 6))
		require.True(t, sent.Load())
	})
}

func TestReplayParkedUpToSucceedsIfNothingIsParkedAndTheGroupCannotBeLookedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, server.Config{Dialect: server.Dialect261()}, true)
		s.create("jobs", "g")

		a := s.adminOf(s.target, eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := s.network.Dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return withoutGroups{c}, nil
		})).WithClient(s.client)
		require.NoError(t, a.ReplayParkedUpTo(t.Context(), "jobs", "g", 2))
	})
}

// withoutGroups is a connection on which each request about a group fails.
type withoutGroups struct{ net.Conn }

func (c withoutGroups) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "/subscriptions/") {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// replayWatcher records whether a request to replay parked messages was written to a connection.
type replayWatcher struct {
	net.Conn

	sent *atomic.Bool
}

func (w replayWatcher) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "/replayParked") {
		w.sent.Store(true)
	}
	return w.Conn.Write(b)
}
