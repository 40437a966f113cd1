package main

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	listeners "github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

var orderIndex = eventstore.StreamPrefix("$idx-ce-order")

// busyRows has the calls and commands that are meant to end. It is in this package because it needs the commands.
var busyRows = []struct {
	name                   string
	run                    func(*busyScene)
	needsIndex, usesTarget bool
}{
	{name: "ReadAll", run: readsAll()},
	{name: "ReadAll of a category", run: readsAll(orderCategory)},
	{name: "ReadAll of an index", run: readsAll(orderIndex), needsIndex: true},
	{name: "OnCaughtUp", run: callsOnCaughtUp(orderCategory, 0)},
	{name: "OnCaughtUp with partitions", run: callsOnCaughtUp(orderCategory, 4)},
	{name: "OnCaughtUp of an index", run: callsOnCaughtUp(orderIndex, 0), needsIndex: true},
	{name: "CatchUp", run: catchesUp},
	{name: "WaitFor", run: waitsForAnOrder},
	{name: "Check", run: checksTheLag},
	{name: "Verify", run: verifiesRows},
	{name: "Repair", run: repairsARow},
	{name: "RunPatch", run: runsAPatch},
	{name: "status", run: showsTheLag},
	{name: "export", run: exportsOrders()},
	{name: "export of a category", run: exportsOrders("--category", "order")},
	{name: "copy", run: copiesOrders("--all"), usesTarget: true},
	{name: "copy of a category", run: copiesOrders("order"), usesTarget: true},
	{name: "translate", run: translatesACheckpoint, usesTarget: true},
}

// Each row must end, and cover every event that was stored before it began.
func TestCallsEndOnAServerThatOthersAreUsing(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	for version, kind := range map[string]eventstoretest.Option{
		"5.0":   eventstoretest.WithServer(server.Config{Dialect: server.Dialect50()}),
		"23.10": eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()}),
		"gRPC":  eventstoretest.Dev(),
	} {
		for _, row := range busyRows {
			if row.needsIndex && version != "gRPC" {
				continue
			}
			destinations := []string{toOtherStreams, toOwnCategory}
			if row.usesTarget {
				destinations = append(destinations, toTarget)
			}
			for _, writes := range destinations {
				t.Run(row.name+"/"+version+"/"+writes, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						s := newBusyScene(t, kind, writes)
						row.run(s)
						require.NoError(t, s.ctx.Err(), "it has not ended by itself")
					})
				})
			}
		}
	}
}

func readsAll(opts ...eventstore.ReadOption) func(*busyScene) {
	return func(s *busyScene) {
		s.covers(func() []string { return s.orderIDs(s.client.ReadAll(s.ctx, eventstore.Start, opts...)) })
	}
}

func callsOnCaughtUp(where eventstore.Filter, partitions int) func(*busyScene) {
	return func(s *busyScene) {
		s.covers(func() []string {
			waiting, stop := context.WithCancel(s.ctx)
			defer stop()
			s.listen(listeners.Config{Where: where, Partitions: partitions, OnCaughtUp: func(context.Context) { stop() }})
			<-waiting.Done()
			return s.applied()
		})
	}
}

func catchesUp(s *busyScene) {
	s.covers(func() []string {
		s.caughtUp()
		return s.applied()
	})
}

func waitsForAnOrder(s *busyScene) {
	s.covers(func() []string {
		number := s.place("order-9")
		l := s.listen(listeners.Config{Where: orderCategory})
		require.NoError(s.t, l.WaitFor(s.ctx, "order-9", number))
		return s.applied()
	})
}

// behindByOneSecond returns a paused listener, for which at least one order has waited that long.
func behindByOneSecond(s *busyScene) *listeners.Listener {
	l := s.caughtUp()
	_, err := l.Pause(s.ctx)
	require.NoError(s.t, err)
	s.place("order-9")
	time.Sleep(time.Second)
	return l
}

func checksTheLag(s *busyScene) {
	l := behindByOneSecond(s)
	require.ErrorContains(s.t, l.Check(s.ctx, time.Second/2), "@order-")
	require.NoError(s.t, l.Resume(s.ctx))
	require.NoError(s.t, l.CatchUp(s.ctx))
	require.NoError(s.t, l.Check(s.ctx, time.Second/2))
}

func verifiesRows(s *busyScene) {
	s.place("order-9")
	l := s.caughtUp()
	s.loseRow("order-1")
	s.loseRow("order-9")
	var wrong []string
	for difference, err := range listeners.Verify(s.ctx, l, orderRows) {
		require.NoError(s.t, err)
		wrong = append(wrong, difference.Stream)
	}
	require.ElementsMatch(s.t, []string{"order-1", "order-9"}, wrong)
}

func repairsARow(s *busyScene) {
	s.covers(func() []string {
		l := s.caughtUp()
		s.loseRow("order-1")
		require.NoError(s.t, listeners.Repair(s.ctx, l, orderRows, "order-1"))
		return s.applied()
	})
}

func runsAPatch(s *busyScene) {
	l := s.caughtUp()
	for _, until := range []eventstore.Checkpoint{{}, eventstore.End} {
		s.covers(func() (ids []string) {
			require.NoError(s.t, l.CatchUp(s.ctx))
			_, err := l.RunPatch(s.ctx, listeners.PatchConfig{Until: until}, func(_ context.Context, e eventstore.ResolvedEvent) error {
				ids = append(ids, e.Event.ID.String())
				return nil
			})
			require.NoError(s.t, err)
			return ids
		})
	}
}

func showsTheLag(s *busyScene) {
	behindByOneSecond(s)
	time.Sleep(6 * time.Second) // until it has reported
	waiting := len(s.storedIn(s.near)) - len(s.applied())
	var report statusJSON
	require.NoError(s.t, json.Unmarshal([]byte(s.command("status", "--http", s.source.HTTPURL())), &report))
	require.True(s.t, report.Complete, report.Notes)
	i := slices.IndexFunc(report.Items, func(item health.Item) bool { return item.Name == "orders" })
	require.GreaterOrEqual(s.t, i, 0, "the listener is missing")
	require.GreaterOrEqual(s.t, *report.Items[i].Lag, int64(waiting))
	require.False(s.t, report.Items[i].LagIsLowerBound)
}

func exportsOrders(flags ...string) func(*busyScene) {
	return func(s *busyScene) {
		before := s.storedIn(s.near)
		file := filepath.Join(s.t.TempDir(), "orders.jsonl")
		s.command(append([]string{"export", file}, flags...)...)
		exported, err := os.ReadFile(file)
		require.NoError(s.t, err)
		for _, id := range before {
			require.Equal(s.t, 1, strings.Count(string(exported), `"id":"`+id))
		}
	}
}

func copiesOrders(selection string) func(*busyScene) {
	return func(s *busyScene) {
		s.covers(func() []string {
			s.command("copy", selection, "--to", s.target.URL())
			return s.storedIn(s.target.Client(s.t))
		})
	}
}

// A reader that resumes at the translated checkpoint must get exactly the orders that it has not handled.
func translatesACheckpoint(s *busyScene) {
	last, err := s.near.LastEvent(s.ctx, eventstore.AllStreams, orderCategory)
	require.NoError(s.t, err)
	handled := s.orderIDs(s.near.ReadAll(s.ctx, eventstore.AtPosition(last.Position), eventstore.Backward()))
	s.place("order-9")
	s.command("copy", "order", "--to", s.target.URL())

	printed := s.command("translate", "$all", last.Checkpoint().String(), "--category", "order", "--to", s.target.URL())
	var translated struct{ Checkpoint eventstore.Checkpoint }
	require.NoError(s.t, json.Unmarshal([]byte(printed), &translated))
	target := s.target.Client(s.t)
	rest := s.orderIDs(target.ReadAll(s.ctx, translated.Checkpoint))
	require.ElementsMatch(s.t, s.storedIn(target), slices.Concat(handled, rest))
}
