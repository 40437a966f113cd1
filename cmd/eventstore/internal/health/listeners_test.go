package health_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

func handling(d time.Duration) listener.Handler {
	return func(ctx context.Context, _ eventstore.ResolvedEvent) error { return pause.For(ctx, d) }
}

func pickNone(eventstore.ResolvedEvent) bool { return false }

func TestWorkingListenersAreNoProblem(t *testing.T) {
	overTCPOrBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("old", 100)
		time.Sleep(longAgo)
		trickle(s, "new", 3*time.Second)
		long := strings.Split(strings.Repeat("a-long-prefix-", 20)+strings.Repeat(",a-long-prefix", 100), ",")
		want := map[string]string{"slow": "behind"}
		for _, cfg := range []listener.Config{
			{Name: "größe/?#%", Stream: "new"},
			{Name: "empty", Stream: "none"},
			{Name: "from the end", Stream: "old", From: eventstore.End},
			{Name: "rare saves", Stream: "new", SaveAfter: time.Hour},
			{Name: "filter", Stream: "new", Where: eventstore.EventTypeRegexp("^other$")},
			{Name: "picks", Stream: "new", Pick: pickNone, SaveAfter: time.Hour},
			{Name: "long filter", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix(long...)},
			{Name: "all", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("none")},
			{Name: "no lease", Stream: "new", Store: struct{ listener.Store }{listener.StreamStore(s.Client, "other.")}, NoLease: true},
		} {
			s.Listen(cfg, nil)
			want[cfg.Name] = "ok"
		}
		s.Listen(listener.Config{Name: "slow", Stream: "old"}, handling(20*time.Second))
		time.Sleep(6 * time.Second)
		throughout(t, s, 80*time.Second, func(r health.Report) {
			require.Equal(t, want, verdicts(r, health.Listener))
			require.Zero(t, *itemOf(t, r, "all").Lag)
			require.Zero(t, *itemOf(t, r, "picks").Lag)
		})
	})
}

// A listener that was busy when it renewed its lease was classified by the age of events that it had left out.
func TestEventsThatPickLeftOutAreNotWaiting(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 100)
		time.Sleep(longAgo)
		s.Append("order-1", 1)
		pickLast := func(e eventstore.ResolvedEvent) bool { return e.Event.Stream == "order-1" && e.Event.Number == 100 }
		s.Listen(listener.Config{Name: "stream", Stream: "order-1", Pick: pickLast}, handling(20*time.Second))
		s.Listen(listener.Config{Name: "all", Stream: eventstore.AllStreams, Pick: pickLast}, handling(20*time.Second))
		s.Listen(listener.Config{Name: "parallel", Stream: "order-1", Pick: pickLast, Parallel: 2}, handling(20*time.Second))
		time.Sleep(6 * time.Second)
		throughout(t, s, 30*time.Second, func(r health.Report) {
			require.Equal(t, map[string]string{"stream": "ok", "all": "ok", "parallel": "ok"}, verdicts(r, health.Listener))
		})
	})
}

func TestUnhealthyListeners(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		store := listener.StreamStore(s.Client, "checkpoint-")
		s.Append("order-1", 4)
		s.Listen(listener.Config{Name: "ended", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}, nil)()
		s.Listen(listener.Config{Name: "done", Stream: "order-1"}, nil)()
		s.Listen(listener.Config{Name: "reset", Stream: "order-1"}, nil)()
		require.NoError(t, store.Save(t.Context(), "reset", eventstore.Start))
		s.Listen(listener.Config{Name: "removed", Stream: "order-1"}, nil)()
		require.NoError(t, store.(listener.Remover).Remove(t.Context(), "removed"))
		s.Listen(listener.Config{Name: "hangs", Stream: "order-1", Owner: "host-1"}, handling(time.Hour))
		s.Listen(listener.Config{Name: "picks", Stream: "order-1", Pick: func(eventstore.ResolvedEvent) bool { return true }}, handling(time.Hour))
		s.Listen(listener.Config{Name: "fails", Stream: "order-1"}, func(context.Context, eventstore.ResolvedEvent) error { return errors.New("no") })

		require.NoError(t, store.Save(t.Context(), "beyond", eventstore.After(99)))
		beyond, err := listener.New(s.Client, listener.Config{Name: "beyond", Stream: "order-1", Store: store}, handling(0))
		require.NoError(t, err)
		require.ErrorIs(t, beyond.Run(t.Context()), listener.ErrBeyondEnd)

		own := s.Server.Client(t)
		run := func(name string) *listener.Listener {
			l, err := listener.New(own, listener.Config{Name: name, Stream: "order-2", Store: listener.StreamStore(own, "x-")}, handling(0))
			require.NoError(t, err)
			s.Go(func(ctx context.Context) error { _ = l.Run(ctx); return nil })
			time.Sleep(time.Second)
			return l
		}
		run("crashed")
		require.NoError(t, own.Close())
		own = s.Client
		paused := run("paused")
		_, err = paused.Pause(t.Context())
		require.NoError(t, err)
		s.Append("order-2", 3)
		time.Sleep(70 * time.Second)

		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{
			"ended": "stopped!", "done": "stopped", "reset": "stopped!", "crashed": "stopped!", "beyond": "stopped!",
			"hangs": "stalled!", "picks": "stalled!", "fails": "stalled!", "paused": "stalled!",
		}, verdicts(r, health.Listener))
		for name, lag := range map[string]int64{"ended": 3, "done": 0, "reset": 4, "crashed": 3, "hangs": 4, "paused": 3} {
			require.Equal(t, lag, *itemOf(t, r, name).Lag, name)
		}
		require.Nil(t, itemOf(t, r, "picks").Lag)
		for name, text := range map[string]string{
			"ended": `delete the stream "checkpoint-ended"`, "crashed": "was last seen 7", "hangs": `"host-1"`,
			"fails": "the handler fails", "paused": "it is paused", "beyond": "with an error",
		} {
			require.Contains(t, itemOf(t, r, name).Detail, text)
		}
	})
}

// A liveness probe kills a listener whose handler hangs. Each new instance handles the first events again.
func TestAListenerThatHangsAfterEachRestartIsStalled(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 30)
		for round := range 4 {
			own := s.Server.Client(t)
			cfg := listener.Config{Name: "hangs", Stream: "order-1", Store: listener.StreamStore(own, "checkpoint-"), SaveAfter: time.Hour}
			l, err := listener.New(own, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
				if e.Event.Number == 3 {
					return pause.For(ctx, time.Hour)
				}
				return nil
			})
			require.NoError(t, err)
			s.Go(func(ctx context.Context) error { _ = l.Run(ctx); return nil })
			if time.Sleep(33 * time.Second); round == 3 {
				require.Equal(t, map[string]string{"hangs": "stalled!"}, verdicts(check(t, new(health.Checker), s), health.Listener))
			}
			require.NoError(t, own.Close())
		}
	})
}

func TestConsumersOfAProjectionThatHasNeverRun(t *testing.T) {
	off := eventstoretest.WithServer(server.Config{})
	inBubble(t, incidents.Options{Server: []eventstoretest.Option{off}}, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 3)
		s.Work("$ce-order", "billing", nil)
		s.Work("order-1", "stock", nil)
		s.Listen(listener.Config{Name: "totals", Stream: "$et-placed"}, nil)
		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{"billing": "no projection!", "stock": "ok"}, verdicts(r, health.Group))
		require.Equal(t, map[string]string{"totals": "no projection!"}, verdicts(r, health.Listener))
		require.Contains(t, itemOf(t, r, "totals").Detail, "$by_event_type")
	})
}

func TestAHandoverIsNoProblem(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		cfg := listener.Config{Name: "l", Stream: "s"}
		stop := s.Listen(cfg, nil)
		s.Listen(cfg, handling(0))
		time.Sleep(100 * time.Millisecond)
		stop()
		s.Append("s", 1)
		require.Equal(t, map[string]string{"l": "ok"}, verdicts(check(t, new(health.Checker), s), health.Listener))
	})
}

func TestOlderRecordsAndOtherEvents(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		const lease = `"lease":"00000000-0000-0000-0000-000000000001","owner":"o"`
		held := `{"at":"after 1",` + lease + `,"ttlMilliseconds":3600000}`
		for stream, records := range map[string][]string{
			"held": {held}, "released": {held, `{"at":"after 1"}`}, "expired": {`{` + lease + `,"ttlMilliseconds":10}`},
			"by a program": {`{"at":"after 1"}`}, "chief": {`{"at":"after 1",` + lease + `}`},
			"l/patch/p": {`{"at":"after 1"}`}, "race": {`{"at":"2026-01-02"}`, `{"km":5}`, `[]`, `{}`},
			"invalid": {`{"listener":{"name":"invalid","stream":"$all","filter":{"regexp":"("}}}`},
		} {
			for _, data := range records {
				_, err := s.Client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.EventData{Type: "checkpoint", Data: []byte(data)})
				require.NoError(t, err)
			}
		}
		time.Sleep(time.Minute)
		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{
			"held": "unknown", "released": "stopped!", "expired": "stopped!", "by a program": "unknown", "chief": "unknown", "invalid": "unknown",
		}, verdicts(r, health.Listener))
		require.Nil(t, itemOf(t, r, "held").Lag)
		require.Len(t, r.Notes, 2)
		require.Contains(t, r.Notes[0], "and 2 more is unknown: the checkpoint does not record which stream")
	})
}

type nullIndex struct{}

func (nullIndex) Generations(context.Context) (int, []int, error) { return 0, nil, nil }
func (nullIndex) Create(context.Context, int) error               { return nil }
func (nullIndex) Write(context.Context, int, []int) error         { return nil }
func (nullIndex) Switch(context.Context, int) error               { return nil }
func (nullIndex) Delete(context.Context, int) error               { return nil }

func TestAFeedShowsItsGenerations(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Append("s", 5)
		cfg := feed.Config{Listener: listener.Config{Name: "search", Stream: "s", Store: listener.StreamStore(s.Client, "c-")}}
		f, err := feed.New(s.Client, cfg, func(context.Context, []eventstore.ResolvedEvent) ([]int, error) { return nil, nil }, nullIndex{})
		require.NoError(t, err)
		stop := s.Go(f.Run)
		time.Sleep(2 * time.Minute)
		require.Equal(t, map[string]string{"search/1": "ok"}, verdicts(check(t, new(health.Checker), s), health.Listener))
		require.Equal(t, map[string]string{"search": "unknown"}, verdicts(check(t, &health.Checker{Listeners: []string{"c-search"}}, s), health.Listener))
		stop()
		s.Append("s", 1)
		require.Equal(t, map[string]string{"search/1": "stopped!"}, verdicts(check(t, new(health.Checker), s), health.Listener))
	})
}

func TestTheNumberOfListenersIsLimited(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		for i := range 1001 {
			_, err := s.Client.AppendOne(t.Context(), fmt.Sprint("c", i), eventstore.Any, eventstore.EventData{Type: "checkpoint", Data: []byte(`{"at":"start"}`)})
			require.NoError(t, err)
		}
		r := check(t, new(health.Checker), s)
		require.Len(t, verdicts(r, health.Listener), 1000)
		require.Contains(t, strings.Join(r.Notes, "\n"), "Only the first 1000 listeners")
	})
}

func TestTheSamplesOfRecords(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Append("s", 3)
		for _, commit := range []string{"b3d856a", "ba36b72"} {
			record, err := os.ReadFile("../../../../testdata/formats/" + commit + "/ids/record.json")
			require.NoError(t, err)
			_, err = s.Client.AppendOne(t.Context(), commit, eventstore.Any, eventstore.EventData{Type: "checkpoint", Data: record})
			require.NoError(t, err)
		}
		r := check(t, new(health.Checker), s)
		require.Nil(t, itemOf(t, r, "b3d856a").Lag)
		require.EqualValues(t, 2, *itemOf(t, r, "ids").Lag)
	})
}
