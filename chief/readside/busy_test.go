package readside_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/internal/testkit/busy"
)

// onBusyServer returns a distant client of a server to which another service keeps writing.
func onBusyServer(t *testing.T) *eventstore.Client {
	t.Helper()
	srv := run(t)
	busy.Write(t, srv.Client(t), "click")
	return srv.Client(t, eventstore.WithDialer(busy.Distant(srv).Dial))
}

func TestListEndsWhileOthersWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := onBusyServer(t)
		events(t, client, 2, "ann")
		got := received{fail: failFor("ann 2")}
		p := start(t, client, readside.Config{Shards: 2, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		got.until(t, "ann", 1)
		shards, err := p.List(t.Context(), "")
		require.NoError(t, err)
		require.Len(t, shards, 2)
		require.NotEqual(t, shards[0].GetWaitingSince() == nil, shards[1].GetWaitingSince() == nil, "an event waits in one shard")
	})
}

// Without a bound, each of its two scans would read new pages for ten seconds.
func TestCompactionIsNotDelayedByOtherWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := onBusyServer(t)
		events(t, client, 5, "ann")
		var got received
		start(t, client, oneSide(&got, readside.Stop))
		got.until(t, "ann", 1, 2, 3, 4, 5)
		defer compact(t, client, 2)()
		time.Sleep(13 * time.Second)
		require.Equal(t, []uint32{4, 5}, kept(t, client, "ann"))
	})
}
