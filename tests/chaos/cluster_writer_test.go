package chaos_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// written is an append of writeUnderFire with its result.
type written struct {
	id     uuid.UUID
	number int64
	err    error
}

// writeUnderFire keeps 1,024 appends pending while the leader is killed several times. It then compares their results
// with the stream and with $all. The followers stay alive, because a real leader without them can lose confirmed events.
func writeUnderFire(t *testing.T, s target, c *eventstore.Client, h *clusterHistory, kills int) {
	t.Helper()
	ctx, stream := t.Context(), "writer-"+uuid.NewString()[:8]
	before, err := c.LastEvent(ctx, eventstore.AllStreams)
	require.NoError(t, err)
	var plan clusterPlan
	for range kills {
		plan.nodeFaults = append(plan.nodeFaults, nodeFault{kind: leaderKilled, after: time.Second, lasts: 4 * time.Second})
	}
	writing, stop := context.WithCancel(ctx)
	var faultLog strings.Builder
	go func() {
		defer stop()
		plan.injectNodeFaults(ctx, h, s, &faultLog)
	}()
	var results []written
	var pending []*eventstore.PendingWrite
	for writing.Err() == nil || len(pending) > 0 {
		if writing.Err() == nil && len(pending) < 1024 {
			e := eventstore.JSONEvent("written", len(results))
			results, pending = append(results, written{id: e.ID}), append(pending, c.AppendAsync(ctx, stream, eventstore.Any, []eventstore.EventData{e}))
			continue
		}
		w := &results[len(results)-len(pending)]
		result, err := pending[0].Wait(ctx)
		w.number, w.err, pending = int64(result.First), err, pending[1:]
	}
	s.Ready()
	reader := s.Client(t)
	read := func(from string, at eventstore.Checkpoint) (ids []uuid.UUID) {
		for e, err := range reader.ReadStream(ctx, from, at, eventstore.RawLinks()) {
			require.NoError(t, err)
			if e.Original().Stream == stream {
				ids = append(ids, e.Original().ID)
			}
		}
		return ids
	}
	require.Empty(t, checkWritten(results, read(stream, eventstore.Start), read(eventstore.AllStreams, before.Checkpoint())), faultLog.String())
	require.Positive(t, c.Stats().Reconnects)
	t.Logf("the writer has made %d appends, with %d reconnects", len(results), c.Stats().Reconnects)
}

// checkWritten returns the first difference between the results of appends and the ids in their stream and in $all.
func checkWritten(results []written, stream, all []uuid.UUID) (problem string) {
	inStream, inAll := map[uuid.UUID]int{}, map[uuid.UUID]int{}
	for _, id := range stream {
		inStream[id]++
	}
	for _, id := range all {
		inAll[id]++
	}
	last := int64(-1)
	for n, w := range results {
		switch {
		case inStream[w.id] > 1 || inAll[w.id] != inStream[w.id]:
			return fmt.Sprintf("append %d is %d times in the stream and %d times in $all", n, inStream[w.id], inAll[w.id])
		case w.err != nil:
			return fmt.Sprintf("append %d has failed, and is %d times in the stream: %v", n, inStream[w.id], w.err)
		case w.number >= int64(len(stream)) || stream[w.number] != w.id:
			return fmt.Sprintf("append %d was confirmed with the number %d, but is not there", n, w.number)
		case w.number <= last:
			return fmt.Sprintf("append %d has the number %d, and the one before it %d", n, w.number, last)
		}
		last = w.number
	}
	return ""
}

// The clusters have the three ways to send appends: pipelined, one at a time, and in batches. The line is long, so that
// virtual time passes.
func TestAWriterUnderFire(t *testing.T) {
	for name, dialect := range map[string]server.Dialect{"4.1": server.Dialect41(), "22.6": server.Dialect226(), "23.10": server.Dialect2310()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
				s := embeddedTarget{ClusterServer: nodes, t: t, paused: new(atomic.Int32)}
				line := faultnet.Distance{Inner: nodes, RoundTrip: 300 * time.Millisecond}
				writeUnderFire(t, s, s.Client(t, eventstore.WithDialer(line.Dial)), newClusterHistory(), testenv.ByLane(1, 10))
			})
		})
	}
}

func TestTheCheckOfTheWriterFindsMistakes(t *testing.T) {
	a, b := uuid.New(), uuid.New()
	results := []written{{id: a}, {id: b, number: 1}}
	require.Empty(t, checkWritten(results, []uuid.UUID{a, b}, []uuid.UUID{a, b}))
	require.Contains(t, checkWritten(results, []uuid.UUID{a, b}, []uuid.UUID{a, a, b}), "2 times in $all")
	require.Contains(t, checkWritten(results, []uuid.UUID{a, b, a}, []uuid.UUID{a, b, a}), "2 times in the stream")
	require.Contains(t, checkWritten(results, []uuid.UUID{a}, []uuid.UUID{a}), "is not there")
	require.Contains(t, checkWritten([]written{{id: a, number: 1}, {id: b}}, []uuid.UUID{b, a}, []uuid.UUID{b, a}), "the one before it")
}
