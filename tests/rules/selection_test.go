package rules

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
)

// recordsOf returns an input that lets a listener fail for the event 0@order-1.
func recordsOf(name string, policy listener.Policy, report bool) func(*testing.T, *eventstore.Client) {
	return func(t *testing.T, c *eventstore.Client) {
		l := must(listener.New(c, listener.Config{Name: name, Stream: "order-1", OnFailure: policy, Report: report}, fail))
		require.NoError(t, l.Run(within(t, 5*time.Second)))
	}
}

func linkTo(target string) func(*testing.T, *eventstore.Client) {
	return func(t *testing.T, c *eventstore.Client) {
		must(c.AppendOne(t.Context(), "vip-1", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte(target)}))
	}
}

var skip = listener.RetryThenSkip(1)

// An input includes the links that the server's projections write for it.
var selections = []struct {
	name        string
	write       func(*testing.T, *eventstore.Client)
	where       eventstore.Filter
	policy      listener.Policy
	streamStore bool
	isSelected  bool
}{
	{name: "event", write: func(t *testing.T, c *eventstore.Client) { add(t, c, "order-1", 1) }, isSelected: true},
	{name: "event of another category", write: func(t *testing.T, c *eventstore.Client) { add(t, c, "user-1", 1) }, where: eventstore.Category("order")},
	{name: "event of the category skipped", write: func(t *testing.T, c *eventstore.Client) { add(t, c, "skipped-7", 1) }, policy: skip, isSelected: true},
	{name: "link", write: linkTo("0@order-1"), where: eventstore.StreamPrefix("vip-"), isSelected: true},
	{name: "link in a category", write: linkTo("0@order-1"), where: eventstore.Category("vip")},
	{name: "dead link", write: linkTo("0@gone-1"), where: eventstore.StreamPrefix("vip-"), isSelected: true},
	{name: "dead link without system events", write: linkTo("0@gone-1"), where: eventstore.ExcludeSystemEvents()},
	{name: "own skip", write: recordsOf(name, skip, false), policy: skip},
	{name: "own park", write: recordsOf(name, listener.RetryThenPark(1, "dead-letters"), false), policy: listener.RetryThenPark(1, "dead-letters")},
	{name: "own skip of an earlier policy", write: recordsOf(name, skip, false)},
	{name: "own hold", write: recordsOf(name, listener.RetryThenHold(1), false)},
	{name: "skip of another listener", write: recordsOf("other", skip, false), policy: skip},
	{name: "skip of another listener, asked for", write: recordsOf("other", skip, false), policy: skip, where: eventstore.StreamPrefix("skipped-"), isSelected: true},
	{name: "report", write: recordsOf("other", listener.RetryForever, true)},
	{name: "own checkpoint", write: func(*testing.T, *eventstore.Client) {}, streamStore: true},
	{name: "own checkpoint without system events", write: func(*testing.T, *eventstore.Client) {}, streamStore: true, where: eventstore.ExcludeSystemEvents()},
}

// All readers of $all agree on whether an input is for the handler, and Pick sees nothing that is not.
func TestSelection(t *testing.T) {
	for _, in := range selections {
		// check gives use a configuration that starts just before the input. use reports whether the input has counted.
		check := func(column string, use func(*testing.T, *eventstore.Client, listener.Config) bool) {
			cell(t, in.name, column, func(t *testing.T, c *eventstore.Client) {
				add(t, c, "order-1", 1)
				time.Sleep(time.Minute)
				var picked seen
				cfg := listener.Config{
					Name: name, Stream: eventstore.AllStreams, Where: in.where, OnFailure: in.policy,
					From: must(c.LastEvent(t.Context(), eventstore.AllStreams)).Checkpoint(),
					Pick: func(e eventstore.ResolvedEvent) bool { return !isOfServer(e) && picked.handle(t.Context(), e) == nil },
				}
				if in.streamStore {
					cfg.Store = listener.StreamStore(c, "checkpoint-")
					require.NoError(t, cfg.Store.Save(t.Context(), name, cfg.From))
				}
				in.write(t, c)
				time.Sleep(time.Second)
				require.Equal(t, in.isSelected, use(t, c, cfg), "Pick got %v", describe(&picked))
				require.Equal(t, in.isSelected, len(picked.numbers()) > 0, "Pick got %v", describe(&picked))
			}, eventstoretest.Projections())
		}

		for _, w := range ways {
			if w.isTx && in.streamStore {
				continue
			}
			check(w.name, func(t *testing.T, c *eventstore.Client, cfg listener.Config) bool {
				var got seen
				require.NoError(t, w.new(t, c, cfg, newDatabase(), got.handle).Run(within(t, 5*time.Second)))
				return len(got.numbers()) > 0
			})
		}
		check("RunPatch", func(t *testing.T, c *eventstore.Client, cfg listener.Config) bool {
			var got seen
			must(newPlain(c, cfg, newDatabase(), ignore).RunPatch(t.Context(), listener.PatchConfig{From: cfg.From, Until: eventstore.End}, got.handle))
			return len(got.numbers()) > 0
		})
		check("CatchUp", func(t *testing.T, c *eventstore.Client, cfg listener.Config) bool {
			return errors.Is(newPlain(c, cfg, newDatabase(), ignore).CatchUp(within(t, 5*time.Second)), context.DeadlineExceeded)
		})
		if in.where.IsZero() { // it waits for a later event that Pick leaves out, and so for the input if that counts
			check("WaitFor", func(t *testing.T, c *eventstore.Client, cfg listener.Config) bool {
				add(t, c, "$later", 1)
				return errors.Is(newPlain(c, cfg, newDatabase(), ignore).WaitFor(within(t, 5*time.Second), "$later", 0), context.DeadlineExceeded)
			})
		}
	}
}

// The consumers of a fan-out and the workers of a group have no records of their own. They apply Where as a listener
// does.
func TestSelectionWithoutAListener(t *testing.T) {
	for _, in := range selections {
		if in.where.IsZero() || in.streamStore {
			continue
		}
		check := func(column string, follow func(*testing.T, *eventstore.Client, *seen)) {
			serverCell(t, in.name, column, func(t *testing.T, srv *eventstoretest.Server) {
				// A group on $all needs gRPC.
				c := must(eventstore.Connect(t.Context(), srv.GRPCURL(), eventstore.WithDialer(srv.Dial), quiet))
				t.Cleanup(func() { _ = c.Close() })
				add(t, c, "order-1", 1)
				time.Sleep(time.Minute)

				var got seen
				follow(t, c, &got)
				time.Sleep(time.Second)
				in.write(t, c)
				time.Sleep(time.Minute)
				isOfInput := func(e eventstore.ResolvedEvent) bool { return !isOfServer(e) }
				require.Equal(t, in.isSelected, slices.ContainsFunc(got.all(), isOfInput), "got %v", describe(&got))
			}, eventstoretest.Projections())
		}

		check("consumer", func(t *testing.T, c *eventstore.Client, got *seen) {
			fan := must(listener.NewFanout(c, listener.FanoutConfig{Stream: eventstore.AllStreams, Where: in.where}))
			consumer := fan.Attach(listener.AttachOptions{})
			start(t, fan.Run)
			start(t, func(ctx context.Context) error {
				defer func() { _ = consumer.Close() }()
				for e, err := range consumer.Events(ctx) {
					if err != nil {
						return err
					}
					got.add(e)
				}
				return nil
			})
		})
		check("worker", func(t *testing.T, c *eventstore.Client, got *seen) {
			settings := persistent.DefaultSettings()
			settings.From = eventstore.End
			cfg := persistent.Config{Stream: eventstore.AllStreams, Group: "group", Where: in.where}
			sub := must(persistent.CreateAndJoin(t.Context(), c, cfg, settings))
			t.Cleanup(func() { _ = sub.Close() })
			start(t, func(ctx context.Context) error { return sub.RunEvents(ctx, 1, got.handle) })
		})
	}
}

// New refuses a failure stream whose links would come back as events.
func TestSelectionOfTheFailureStream(t *testing.T) {
	for _, in := range []struct {
		stream, failures string
		want             error
	}{
		{"orders", "orders", eventstore.ErrArgument},
		{"$ce-order", "order-failed", eventstore.ErrArgument},
		{"$ce-order", "failed-order", nil},
		{"$ce-order", "order", nil},
	} {
		cell(t, in.stream, in.failures, func(t *testing.T, c *eventstore.Client) {
			_, err := listener.New(c, listener.Config{Stream: in.stream, OnFailure: listener.RetryThenPark(1, in.failures)}, ignore)
			require.ErrorIs(t, err, in.want)
		})
	}
}

// isOfServer reports whether e is a record that the server writes for its own streams, or the event that WaitFor gets.
func isOfServer(e eventstore.ResolvedEvent) bool {
	o := e.Original()
	isLater := o.Stream == "$later" || string(o.Data) == "0@$later"
	isOfGroups := strings.HasPrefix(o.Stream, "$persistentSubscriptionConfig")
	return isLater || isOfGroups || strings.HasPrefix(o.Stream, "$$$") || strings.HasPrefix(o.Stream, "$projections")
}

func describe(s *seen) (names []string) {
	events := s.all()
	for _, e := range events[:min(len(events), 5)] {
		names = append(names, fmt.Sprintf("%d@%s (%s)", e.Original().Number, e.Original().Stream, e.Original().Type))
	}
	return names
}

// A patch asks Pick about no event after its range, and a panic of Pick or Key ends it as it ends Run.
func TestSelectionOfAPatch(t *testing.T) {
	cell(t, "after the range", "Pick", func(t *testing.T, c *eventstore.Client) {
		add(t, c, "orders", 5)
		var picked seen
		pick := func(e eventstore.ResolvedEvent) bool { return picked.handle(t.Context(), e) != nil }
		l := newPlain(c, listener.Config{Name: name, Stream: "orders", Pick: pick}, newDatabase(), ignore)
		must(l.RunPatch(t.Context(), listener.PatchConfig{Until: eventstore.After(1)}, ignore))
		require.Equal(t, []int64{0, 1}, picked.numbers())
	})
	for _, column := range []string{"Pick", "Key"} {
		cell(t, "panic", column, func(t *testing.T, c *eventstore.Client) {
			add(t, c, "orders", 2)
			db, cfg := newDatabase(), listener.Config{Name: name, Stream: "orders", Partitions: 2}
			require.NoError(t, db.Save(t.Context(), name, eventstore.After(1)))
			if column == "Pick" {
				cfg.Pick = func(eventstore.ResolvedEvent) bool { panic("a bug") }
			} else {
				cfg.Key = func(eventstore.ResolvedEvent) string { panic("a bug") }
			}
			_, err := newPlain(c, cfg, db, ignore).RunPatch(within(t, time.Minute), listener.PatchConfig{}, ignore)
			require.ErrorAs(t, err, new(*eventstore.PanicError))
		})
	}
}

// Verify, ReplayFailed and the retry of held events apply Where and Pick as Run does.
func TestSelectionAfterwards(t *testing.T) {
	for row, isPicked := range map[string]bool{"picked": true, "left out": false} {
		for column, policy := range map[string]listener.Policy{"ReplayFailed": skip, "held": listener.RetryThenHold(1), "Repair": {}} {
			cell(t, row, column, func(t *testing.T, c *eventstore.Client) {
				add(t, c, "order-1", 1)
				db, first := newDatabase(), listener.Handler(fail)
				if column == "Repair" {
					first = ignore
				}
				cfg := listener.Config{Name: name, Stream: eventstore.AllStreams, Where: eventstore.Category("order"), OnFailure: policy}
				require.NoError(t, newTx(c, cfg, db, first).Run(within(t, 5*time.Second)))

				var got seen
				cfg.Pick = func(eventstore.ResolvedEvent) bool { return isPicked }
				switch l := newTx(c, cfg, db, got.handle); column {
				case "ReplayFailed":
					must(l.ReplayFailed(t.Context()))
				case "held":
					require.NoError(t, l.Run(within(t, 5*time.Second)))
				default:
					require.NoError(t, listener.Repair(t.Context(), l, listener.Rows[int]{
						Read:   func(context.Context, int, string) (string, error) { return "", nil },
						Delete: func(context.Context, int, string) error { return nil },
					}, "order-1"))
				}
				require.Equal(t, isPicked, len(got.numbers()) == 1)
			})
		}
	}
}
