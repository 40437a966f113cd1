package rules

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/typed"
)

// The rule: a reader ends with ErrTruncated exactly if an event that it was asked for is gone.

const capped = "order-1"

// A removal takes the present events of the stream, and calls write for the later ones.
type removal func(t *testing.T, c *eventstore.Client, end int64, write func())

var removals = map[string]removal{
	"truncated": func(t *testing.T, c *eventstore.Client, end int64, write func()) {
		require.NoError(t, c.TruncateBefore(t.Context(), capped, end))
		write()
	},
	"deleted": func(t *testing.T, c *eventstore.Client, _ int64, write func()) {
		must(c.Delete(t.Context(), capped, eventstore.Any))
		write()
	},
	"expired": func(t *testing.T, c *eventstore.Client, _ int64, write func()) {
		must(c.SetMetadata(t.Context(), capped, eventstore.Any, eventstore.StreamMetadata{MaxAge: 2 * time.Minute}))
		time.Sleep(3 * time.Minute)
		write()
	},
}

var protocols = map[string][]eventstoretest.Option{"TCP": nil, "gRPC": {eventstoretest.Dev()}}

// inRemovals runs a test for each protocol and removal, with and without a later event. remove takes the events before
// end.
func inRemovals(t *testing.T, column string, test func(t *testing.T, c *eventstore.Client, remove func(end int64), later []int64)) {
	for protocol, opts := range protocols {
		for kind, remove := range removals {
			for _, later := range [][]int64{nil, {6}} {
				cell(t, fmt.Sprint(protocol, " ", kind, " ", later), column, func(t *testing.T, c *eventstore.Client) {
					test(t, c, func(end int64) { remove(t, c, end, func() { add(t, c, capped, len(later)) }) }, later)
				}, opts...)
			}
		}
	}
}

func requireGap(t *testing.T, err error, events, wayOut string) {
	t.Helper()
	require.ErrorIs(t, err, subscription.ErrTruncated)
	require.ErrorContains(t, err, events)
	require.ErrorContains(t, err, wayOut)
}

func TestAListenerThatWasDown(t *testing.T) {
	for _, w := range ways {
		inRemovals(t, w.name, func(t *testing.T, c *eventstore.Client, remove func(int64), later []int64) {
			db, cfg := newDatabase(), listener.Config{Name: name, Stream: capped, PageSize: 2}
			release := func(db *database) ([]int64, error) {
				var got seen
				err := w.new(t, c, cfg, db, got.handle).Run(within(t, 5*time.Second))
				return got.numbers(), err
			}
			add(t, c, capped, 1)
			require.Equal(t, []int64{0}, must(release(db)))
			add(t, c, capped, 5)
			remove(6)

			for range 2 {
				got, err := release(db)
				requireGap(t, err, "the events 1 to 5", "Config.AllowTruncated")
				require.Empty(t, got)
			}
			require.Equal(t, later, must(release(newDatabase())), "a new listener starts at the first event that exists")

			cfg.AllowTruncated = true
			require.Equal(t, later, must(release(db)))
		})
	}
}

func TestAListenerThatHasMissedNothing(t *testing.T) {
	for _, w := range ways {
		for _, where := range []eventstore.Filter{{}, eventstore.EventTypePrefix("other")} {
			inRemovals(t, fmt.Sprint(w.name, " ", where.IsZero()), func(t *testing.T, c *eventstore.Client, remove func(int64), _ []int64) {
				db, cfg := newDatabase(), listener.Config{Name: name, Stream: capped, Where: where}
				add(t, c, capped, 1)
				stop := start(t, w.new(t, c, cfg, db, ignore).Run)
				time.Sleep(5 * time.Second)
				add(t, c, capped, 5)
				time.Sleep(3 * time.Second)
				require.NoError(t, stop())

				remove(6)
				require.NoError(t, w.new(t, c, cfg, db, ignore).Run(within(t, 5*time.Second)))
			})
		}
	}
}

func TestAListenerFromTheEndOfAnEmptyStream(t *testing.T) {
	for _, w := range ways {
		cell(t, "truncated", w.name, func(t *testing.T, c *eventstore.Client) {
			db, cfg := newDatabase(), listener.Config{Name: name, Stream: capped, From: eventstore.End}
			require.NoError(t, w.new(t, c, cfg, db, ignore).Run(within(t, 5*time.Second)))
			add(t, c, capped, 2)
			require.NoError(t, c.TruncateBefore(t.Context(), capped, 1))
			requireGap(t, w.new(t, c, cfg, db, ignore).Run(within(t, 5*time.Second)), "event 0", "Config.AllowTruncated")
		})
	}
}

func TestProbesAndPatchesAtAGap(t *testing.T) {
	inRemovals(t, "New", func(t *testing.T, c *eventstore.Client, remove func(int64), later []int64) {
		db, cfg := newDatabase(), listener.Config{Name: name, Stream: capped}
		l := newPlain(c, cfg, db, ignore)
		add(t, c, capped, 1)
		require.NoError(t, l.Run(within(t, 5*time.Second)))
		add(t, c, capped, 5)
		remove(6)

		require.ErrorIs(t, newPlain(c, cfg, db, ignore).CatchUp(within(t, 5*time.Second)), context.DeadlineExceeded)
		require.ErrorIs(t, l.Run(t.Context()), subscription.ErrTruncated)
		require.ErrorIs(t, l.Status().LastError, subscription.ErrTruncated)
		require.ErrorIs(t, l.CatchUp(t.Context()), subscription.ErrTruncated)
		require.ErrorIs(t, l.Check(t.Context(), time.Hour), subscription.ErrTruncated)

		_, err := l.RunPatch(t.Context(), listener.PatchConfig{From: eventstore.At(1), Until: eventstore.After(5)}, ignore)
		requireGap(t, err, "event", "patch from")
		var got seen
		must(l.RunPatch(t.Context(), listener.PatchConfig{Until: eventstore.End}, got.handle))
		require.Equal(t, later, got.numbers(), "a patch from Start")
	})
}

// Without leases, the subscription of a replica that was cut off is behind the stored checkpoint.
func TestAReplicaWhoseEventsAnotherHasHandled(t *testing.T) {
	serverCell(t, "truncated", "NewTx", func(t *testing.T, srv *eventstoretest.Server) {
		c, db, cfg := srv.Client(t, quiet), newDatabase(), listener.Config{Name: name, Stream: capped}
		add(t, c, capped, 1)
		link := newLink(srv)
		var got seen
		stop := start(t, newTx(link.client(t), cfg, db, got.handle).Run)
		time.Sleep(time.Second)

		link.cut()
		add(t, c, capped, 5)
		require.NoError(t, newTx(c, cfg, db, ignore).Run(within(t, 5*time.Second)))
		require.NoError(t, c.TruncateBefore(t.Context(), capped, 6))
		add(t, c, capped, 1)
		link.restore()
		time.Sleep(time.Minute)
		require.NoError(t, stop())
		require.Equal(t, []int64{0, 6}, got.numbers())
	})
}

// liveReaders follow the stream from its end, and return once they have subscribed.
var liveReaders = map[string]func(t *testing.T, c *eventstore.Client, allow bool, got *seen) (stop func() error){
	"subscription": func(t *testing.T, c *eventstore.Client, allow bool, got *seen) func() error {
		sub := must(subscription.Open(t.Context(), c, subscription.Config{Stream: capped, From: eventstore.End, AllowTruncated: allow}))
		t.Cleanup(func() { _ = sub.Close() })
		return start(t, func(ctx context.Context) error { return drain(ctx, sub.Events(ctx), got) })
	},
	"consumer": func(t *testing.T, c *eventstore.Client, allow bool, got *seen) func() error {
		where := eventstore.EventTypePrefix("placed")
		fanout := must(listener.NewFanout(c, listener.FanoutConfig{Stream: capped, Where: where, AllowTruncated: allow}))
		consumer := fanout.Attach(listener.AttachOptions{})
		start(t, fanout.Run)
		return start(t, func(ctx context.Context) error { return drain(ctx, consumer.Events(ctx), got) })
	},
	"listener on a lenient fan-out": func(t *testing.T, c *eventstore.Client, allow bool, got *seen) func() error {
		fanout := must(listener.NewFanout(c, listener.FanoutConfig{Stream: capped, AllowTruncated: true}))
		start(t, fanout.Run)
		cfg := listener.Config{Stream: capped, From: eventstore.End, Fanout: fanout, AllowTruncated: allow}
		return start(t, must(listener.New(c, cfg, got.handle)).Run)
	},
}

func drain(ctx context.Context, events iter.Seq2[eventstore.ResolvedEvent, error], got *seen) error {
	for e, err := range events {
		if err != nil && ctx.Err() == nil {
			return err
		}
		if err == nil {
			got.add(e)
		}
	}
	return nil
}

func TestAReaderThatIsCutOff(t *testing.T) {
	for column, follow := range liveReaders {
		for _, allow := range []bool{false, true} {
			serverCell(t, fmt.Sprint("AllowTruncated ", allow), column, func(t *testing.T, srv *eventstoretest.Server) {
				c, link := srv.Client(t, quiet), newLink(srv)
				must(c.SetMetadata(t.Context(), capped, eventstore.Any, eventstore.StreamMetadata{MaxCount: 1}))
				add(t, c, capped, 2)
				var got seen
				stop := follow(t, link.client(t), allow, &got)
				time.Sleep(time.Second)
				add(t, c, capped, 1)
				time.Sleep(time.Second)

				link.cut()
				add(t, c, capped, 3)
				link.restore()
				time.Sleep(time.Minute)
				if allow {
					require.NoError(t, stop())
					require.Equal(t, []int64{2, 5}, got.numbers())
					return
				}
				requireGap(t, stop(), "the events 3 to 4", "AllowTruncated")
				require.Equal(t, []int64{2}, got.numbers())
			})
		}
	}
}

// The fan-out passes removed events on one connection, so nothing else tells its listener.
func TestAListenerOnABlockedFanout(t *testing.T) {
	cell(t, "overflow", "Fanout", func(t *testing.T, c *eventstore.Client) {
		must(c.SetMetadata(t.Context(), capped, eventstore.Any, eventstore.StreamMetadata{MaxCount: 1}))
		add(t, c, capped, 1)
		fanout := must(listener.NewFanout(c, listener.FanoutConfig{Stream: capped, AllowTruncated: true}))
		start(t, fanout.Run)
		stop := start(t, must(listener.New(c, listener.Config{Stream: capped, Fanout: fanout}, ignore)).Run)
		time.Sleep(time.Second)

		blocker := fanout.Attach(listener.AttachOptions{Buffer: 1})
		add(t, c, capped, 4200)
		require.NoError(t, blocker.Close())
		time.Sleep(time.Minute)
		require.ErrorIs(t, stop(), subscription.ErrTruncated)
	})
}

// The first read comes after the cap has taken the events, but the server has pushed them too.
func TestEventsThatOnlyArriveLive(t *testing.T) {
	for protocol, opts := range protocols {
		for _, before := range []int{0, 2} {
			cell(t, fmt.Sprint(protocol, " after ", before), "subscription", func(t *testing.T, c *eventstore.Client) {
				must(c.SetMetadata(t.Context(), capped, eventstore.Any, eventstore.StreamMetadata{MaxCount: 1}))
				add(t, c, capped, before)
				sub := must(subscription.Open(t.Context(), c, subscription.Config{Stream: capped, From: eventstore.End}))
				defer func() { _ = sub.Close() }()
				add(t, c, capped, 3)
				for i := range 3 {
					require.EqualValues(t, before+i, must(sub.Recv(t.Context())).Event.Number)
				}
			}, opts...)
		}
	}
}

// Servers differ in what they tell a user who may only read about a stream whose events are all gone.
func TestAReaderFromTheEndOfAnEmptiedStream(t *testing.T) {
	for protocol, versions := range map[string][]string{"TCP": {"4.1", "21.10", "23.10"}, "gRPC": {"23.10", "26.1"}} {
		for _, version := range versions {
			dialect := must(server.ParseDialect(version))
			dialect.TLS = false

			for kind, remove := range removals {
				serverCell(t, version+" "+protocol+" "+kind, "subscription", func(t *testing.T, srv *eventstoretest.Server) {
					admin := srv.Client(t, quiet)
					must(admin.AppendOne(t.Context(), "$settings", eventstore.Any, eventstore.EventData{Type: "settings", JSON: true, Data: []byte(
						`{"$userStreamAcl":{"$r":"$all","$w":"$admins","$d":"$admins","$mr":"$admins","$mw":"$admins"}}`)}))
					add(t, admin, capped, 6)
					remove(t, admin, 6, func() {})

					reader := admin
					if protocol == "gRPC" {
						url := strings.Replace(srv.HTTPURL(), "http", "kurrentdb", 1) + "?tls=false"
						reader = must(eventstore.Connect(t.Context(), url, quiet, eventstore.WithDialer(srv.Dial)))
						defer func() { _ = reader.Close() }()
					}
					cfg := subscription.Config{Stream: capped, From: eventstore.End}
					cfg.CallOptions = []eventstore.CallOption{eventstore.As("ops", "changeit")}
					sub := must(subscription.Open(t.Context(), reader, cfg))
					defer func() { _ = sub.Close() }()

					var writer sync.WaitGroup
					defer writer.Wait()
					writer.Go(func() {
						time.Sleep(time.Minute)
						add(t, admin, capped, 1)
					})
					require.EqualValues(t, 6, must(sub.Recv(t.Context())).Event.Number)
				}, eventstoretest.WithServer(server.Config{Dialect: dialect}))
			}
		}
	}
}

func TestFollowingAnAggregate(t *testing.T) {
	type placed struct{}
	events := typed.NewRegistry[placed](typed.JSON[placed]("placed"))
	first := func(t *testing.T, s *eventsrc.Stream[placed], from eventstore.Checkpoint) (int64, error) {
		for e, err := range s.Follow(within(t, 5*time.Second), "1", from) {
			if err != nil {
				return -1, err
			}
			return e.Event.Number, nil
		}
		return -1, nil
	}
	check := func(t *testing.T, storage eventsrc.Storage, later []int64) {
		s := eventsrc.NewStream(storage, "order", events)
		_, err := first(t, s, eventstore.After(0))
		requireGap(t, err, "event", "follow from")
		require.ErrorIs(t, err, eventsrc.ErrTruncated)

		for _, from := range []eventstore.Checkpoint{eventstore.Start, eventstore.After(5)} {
			number, err := first(t, s, from)
			if later == nil {
				require.ErrorIs(t, err, context.DeadlineExceeded)
			} else {
				require.EqualValues(t, 6, must(number, err))
			}
		}
	}

	inRemovals(t, "server", func(t *testing.T, c *eventstore.Client, remove func(int64), later []int64) {
		add(t, c, capped, 6)
		remove(6)
		check(t, eventsrc.On(c), later)
	})
	cell(t, "truncated", "memory", func(t *testing.T, _ *eventstore.Client) {
		memory := eventsrc.Memory()
		must(memory.Append(t.Context(), capped, eventstore.Any, events.Encode(make([]placed, 7)...)))
		require.NoError(t, memory.TruncateBefore(t.Context(), capped, 6))
		check(t, memory, []int64{6})
	})
}

func TestAFeedIsRebuiltAfterAGap(t *testing.T) {
	cell(t, "truncated", "feed", func(t *testing.T, c *eventstore.Client) {
		cfg, search := listener.Config{Name: name, Stream: capped, Store: newDatabase()}, new(index)
		add(t, c, capped, 1)
		require.NoError(t, newFeed(c, cfg, search, ignore).Run(within(t, 5*time.Second)))
		add(t, c, capped, 2)
		require.NoError(t, c.TruncateBefore(t.Context(), capped, 2))
		requireGap(t, newFeed(c, cfg, search, ignore).Run(within(t, 5*time.Second)), "event 1", "Config.Generation")

		var got seen
		require.NoError(t, newGeneration(c, 2, cfg, search, got.handle).Run(within(t, 5*time.Second)))
		require.Equal(t, []int64{2}, got.numbers(), "only the new generation goes on")
		require.EqualValues(t, 2, search.generation.Load())
	})
}
