package readside_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// The subscription of the fan-out is confirmed only after the shard has caught up alone, and has fallen behind in a burst. The shard
// used to move to the fan-out at the end of its next page, and never got the rest of the burst.
func TestALateFanoutMakesNoShardSkipEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		var hasDropped atomic.Bool
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.FilteredSubscribeToStream {
				return eventstoretest.Pass
			}
			isOfFanout := hasDropped.CompareAndSwap(false, true) // a shard needs its lease first
			if isOfFanout {
				return eventstoretest.Drop // the client repeats it after 7 s
			}
			return eventstoretest.Pass
		})
		var got received
		handle := func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
			time.Sleep(3 * time.Millisecond)
			return got.handle(ctx, r)
		}
		start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{{ID: "accounts", Handler: handle}}})
		events(t, client, 1, "ann")
		got.until(t, "ann", 1)
		time.Sleep(time.Second)
		for range 10 {
			events(t, client, 1000, "ann")
		}
		time.Sleep(time.Minute)
		events(t, client, 1, "ann")
		handled := len(got.upTo(t, "ann", 10_002))
		require.Equal(t, 10_002, handled)
	})
}
