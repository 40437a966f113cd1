package listener_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// watchedLeaser wraps the leases of a store, and counts their releases.
type watchedLeaser struct {
	listener.Store
	releases atomic.Int64
}

type watchedLease struct {
	listener.Lease
	store *watchedLeaser
}

func (s *watchedLeaser) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.Store.(listener.Leaser).Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return watchedLease{lease, s}, nil
}

func (l watchedLease) Release(ctx context.Context) error {
	l.store.releases.Add(1)
	return l.Lease.Release(ctx)
}

func TestAListenerDoesNotWaitForTheLeaseThatItHasLost(t *testing.T) {
	for _, partitions := range []int{0, 2} {
		for _, outage := range []time.Duration{20 * time.Second, 100 * time.Second, 5 * time.Minute} {
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
				c, cutOff := cuttable(t, srv)
				cfg := listener.Config{Stream: "s", Partitions: partitions, Store: listener.StreamStore(c, "checkpoint-"), Backoff: constant}
				l := newOfKind(t, "plain", c, cfg, succeed)
				keepRunning(t, l)
				write(t, c, 0, 1)
				time.Sleep(3 * time.Second)
				cutOff(true)
				time.Sleep(outage)
				cutOff(false)
				write(t, c, 1, 1)
				require.NoError(t, catchUpWithin(t, l, 8*time.Second), "%d partitions, %v", partitions, outage)
				require.EqualValues(t, 2, l.Status().Handled)
			})
		}
	}
}

// Another instance may have a lost lease by now, and the Release of a custom store may not check that.
func TestOnlyAStreamStoreItselfReleasesALostLease(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
		c, cutOff := cuttable(t, srv)
		store := &watchedLeaser{Store: listener.StreamStore(c, "checkpoint-")}
		l := newOfKind(t, "plain", c, listener.Config{Stream: "s", Store: store}, succeed)
		keepRunning(t, l)
		cutOff(true)
		time.Sleep(20 * time.Second)
		cutOff(false)
		write(t, c, 0, 1)
		require.NoError(t, catchUpWithin(t, l, 5*time.Second))
		require.Zero(t, store.releases.Load())
	})
}

// The writes of the first instance arrive, but each reply takes longer than a renewal may.
func TestAnInstanceWithASlowLinkDoesNotTakeItsLeaseBack(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, slow *eventstore.Client) {
		healthy, err := eventstore.Connect(t.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, healthy.Close()) })
		var standby *listener.Listener
		for _, c := range []*eventstore.Client{slow, healthy} {
			standby = newOfKind(t, "plain", c, listener.Config{Stream: "s", Store: listener.StreamStore(c, "checkpoint-")}, succeed)
			keepRunning(t, standby)
			time.Sleep(time.Second)
		}
		defer srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEventsCompleted {
				return eventstoretest.Delay(3200 * time.Millisecond)
			}
			return eventstoretest.Pass
		})()
		require.Equal(t, listener.StateWaiting, standby.Status().State)
		time.Sleep(time.Minute)
		require.Equal(t, listener.StateFollowing, standby.Status().State)
	})
}
