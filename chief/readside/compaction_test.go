package readside_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/messages"
)

// compactionTime is enough to save the checkpoints and for a round of compaction.
const compactionTime = 7 * time.Second

// compact runs a service that gets no commands and knows no read sides, until stop is called.
func compact(t *testing.T, client *eventstore.Client, keep int64) (stop func()) {
	t.Helper()
	service, err := chief.New(client, chief.Config{Service: "bank", Writer: struct{ chief.Writer }{}, KeepEvents: keep, CompactExisting: true})
	require.NoError(t, err)
	stop = func() { require.NoError(t, service.Close()) }
	t.Cleanup(stop)
	return stop
}

// kept returns the revisions that the stream of an entity shows.
func kept(t *testing.T, client *eventstore.Client, id string) (revisions []uint32) {
	t.Helper()
	for e, err := range client.ReadStream(t.Context(), "bank-"+id, eventstore.Start) {
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			break
		}
		require.NoError(t, err)
		revisions = append(revisions, uint32(e.Event.Number+1))
	}
	return revisions
}

func scavenge(t *testing.T, client *eventstore.Client) {
	t.Helper()
	_, err := client.Scavenge(t.Context())
	require.NoError(t, err)
	synctest.Wait()
}

func oneSide(got *received, policy readside.Policy) readside.Config {
	return readside.Config{Shards: 2, LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle, OnFailure: policy}}}
}

func TestCompactionWaitsForARemovedReadSideUntilItIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		var log locked.Text
		client := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		manager, err := readside.New(client, readside.Config{Service: "bank"})
		require.NoError(t, err)
		got, crashed := received{fail: failFor("ann 1")}, srv.Client(t)
		p := start(t, crashed, oneSide(&got, readside.Skip))
		events(t, client, 2, "ann")
		got.until(t, "ann", 2)
		require.ErrorIs(t, p.Forget(t.Context(), "accounts"), readside.ErrInUse)
		require.ErrorIs(t, manager.Forget(t.Context(), "accounts"), readside.ErrInUse)
		require.ErrorIs(t, manager.Forget(t.Context(), "other"), readside.ErrUnknownReadSide)
		require.NoError(t, crashed.Close())

		compact(t, client, 1)
		events(t, client, 3, "ann", "bob")
		time.Sleep(2 * time.Minute)
		require.Len(t, kept(t, client, "ann"), 5)
		require.Len(t, kept(t, client, "bob"), 3)
		require.Equal(t, 1, strings.Count(log.String(), `chief readside forget" read_side=accounts`), log.String())

		require.NoError(t, manager.Forget(t.Context(), "accounts"))
		time.Sleep(compactionTime)
		require.Equal(t, []uint32{5}, kept(t, client, "ann"))
		require.Equal(t, []uint32{3}, kept(t, client, "bob"))

		got.clear()
		got.setFail(nil)
		p = start(t, client, oneSide(&got, readside.Skip))
		got.until(t, "ann", 1, 2, 3, 4, 5) // a new read side, and $all has the events until a scavenge
		skipped, err := p.Skipped(t.Context(), "accounts", 0)
		require.NoError(t, err)
		require.Empty(t, skipped)
	})
}

// An earlier release gave each stream a $maxCount, and an operator may have changed it.
func TestCompactionReplacesMaxCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var got received
		cfg := oneSide(&got, readside.Retry)
		cfg.Sides[0].StartPaused = true
		p := start(t, client, cfg)
		limits := map[string]int64{"same": 2, "fewer": 1, "more": 4}
		limit := func(id string, count int64) {
			m, err := client.Metadata(t.Context(), "bank-"+id)
			require.NoError(t, err)
			m.MaxCount = count
			_, err = client.SetMetadata(t.Context(), "bank-"+id, m.Version, m)
			require.NoError(t, err)
		}
		for id, count := range limits {
			limit(id, count)
			events(t, client, 5, id)
		}
		compact(t, client, 2)
		time.Sleep(compactionTime)
		scavenge(t, client)
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
		time.Sleep(compactionTime)
		for id, count := range limits {
			got.until(t, id, 1, 2, 3, 4, 5)
			require.Len(t, kept(t, client, id), int(count), id)
		}
		m, err := client.Metadata(t.Context(), "bank-more")
		require.NoError(t, err)
		require.JSONEq(t, `{"$tb":1,"chiefKeepEvents":4}`, string(m.Raw))

		limit("more", 3) // the entity gets no further event
		time.Sleep(compactionTime)
		m, err = client.Metadata(t.Context(), "bank-more")
		require.NoError(t, err)
		require.JSONEq(t, `{"$tb":2,"chiefKeepEvents":3}`, string(m.Raw))
	})
}

// Restart forgets the skipped events before it moves the checkpoints. Here it ends in between.
func TestAnInterruptedRestartLosesNoSkippedEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		got := received{fail: failFor("ann 2")}
		p := start(t, client, oneSide(&got, readside.Skip))
		compact(t, client, 1)
		events(t, client, 4, "ann")
		time.Sleep(compactionTime)
		require.Equal(t, []uint32{2, 3, 4}, kept(t, client, "ann"))

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var isTruncating atomic.Bool
		stop := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents && strings.Contains(string(f.Body), "$$bank~readside~skipped") {
				isTruncating.Store(true)
			} else if f.Command == messages.WriteEventsCompleted && isTruncating.Load() {
				cancel()
			}
			return eventstoretest.Pass
		})
		require.ErrorIs(t, p.Restart(ctx, "accounts", readside.AllShards), context.Canceled)
		stop()
		agreed, err := client.LastEvent(t.Context(), "bank~readsides")
		require.NoError(t, err)
		require.Contains(t, string(agreed.Event.Data), `"accounts":{"from":"start","restarting":true}`)
		time.Sleep(compactionTime)
		require.Equal(t, []uint32{2, 3, 4}, kept(t, client, "ann"))
		got.setFail(nil)
		got.clear()
		require.NoError(t, p.Restart(t.Context(), "accounts", readside.AllShards))
		require.Subset(t, got.upTo(t, "ann", 4), []uint32{2, 3, 4})
		time.Sleep(compactionTime)
		require.Equal(t, []uint32{4}, kept(t, client, "ann"))
	})
}

// A process with another number of shards waits for the old one. Its new read side must count from the start.
func TestCompactionWaitsForAReadSideThatWaitsForOtherProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var got, added received
		old := start(t, client, oneSide(&got, readside.Retry))
		time.Sleep(time.Second)
		cfg := oneSide(&got, readside.Retry)
		cfg.Shards, cfg.Sides = 3, append(cfg.Sides, readside.Side{ID: "added", Handler: added.handle})
		start(t, client, cfg)
		compact(t, client, 1)
		events(t, client, 3, "ann")
		time.Sleep(compactionTime)
		require.Len(t, kept(t, client, "ann"), 3)
		old.stop()
		added.until(t, "ann", 1, 2, 3)
	})
}

// What compaction has read before the restore must not truncate the restored stream, which is shorter.
func TestCompactionAfterARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDatabase(t)
		client := db.client(t)
		var got received
		p := start(t, client, oneSide(&got, readside.Retry))
		compact(t, client, 1)
		events(t, client, 2, "ann")
		time.Sleep(compactionTime)
		dir := db.backup(t)
		require.NoError(t, p.Pause(t.Context(), "accounts", readside.AllShards))
		events(t, client, 10, "ann")
		time.Sleep(compactionTime)
		db.restore(t, dir, func(c *eventstore.Client) { events(t, c, 100, "bob") })
		time.Sleep(3 * compactionTime)
		require.Equal(t, []uint32{2}, kept(t, client, "ann"))
		require.Equal(t, []uint32{100}, kept(t, client, "bob"))
	})
}
