package catchup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

var index = es.StreamPrefix("$idx-ce-account")

// names returns the events as number@stream, up to an error or the end of the context.
func names(read events) (all []string, err error) {
	for e, err := range read {
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
		if err != nil {
			return all, err
		}
		all = append(all, fmt.Sprintf("%d@%s", e.Original().Number, e.Original().Stream))
	}
	return all, nil
}

func mustNames(t *testing.T, read events) []string {
	t.Helper()
	all, err := names(read)
	require.NoError(t, err)
	return all
}

// forAWhile returns a context for a subscription that is to end by itself.
func forAWhile(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// From every kind of checkpoint, an index has the events of the ordinary filter.
func TestAReadOfAnIndexLosesNothing(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		for range 4 {
			w.write(t, stream, 2, 1)
			w.write(t, "other", 1, 1)
		}
		c, ctx := w.far(t, w.grpc()), t.Context()
		var checkpoints []es.Checkpoint
		for page := (es.Page{}); !page.End; {
			var err error
			page, err = w.writer.ReadPage(ctx, es.AllStreams, page.Next, 1)
			require.NoError(t, err)
			for _, e := range page.Events {
				checkpoints = append(checkpoints, page.Next, e.Checkpoint(), es.AtPosition(e.Position)) // Next is (C, 0)
			}
		}
		for _, size := range testenv.ByLane([]int{3}, []int{1, 3, 500}) {
			for edge, opts := range map[es.Checkpoint][]es.ReadOption{es.Start: {es.PageSize(size)}, es.End: {es.PageSize(size), es.Backward()}} {
				for _, from := range append(slices.Clone(checkpoints), edge) {
					want := mustNames(t, w.writer.ReadAll(ctx, from, append(opts, es.StreamPrefix("account-"))...))
					require.Equal(t, want, mustNames(t, c.ReadAll(ctx, from, append(opts, index)...)), "from %v, pages of %d, %d options", from, size, len(opts))
					require.Equal(t, want, mustNames(t, c.ReadAll(ctx, from, append(opts, es.Category("account"))...)), "Category from %v", from)
				}
			}
		}
	})
}

func TestASubscriptionToAnIndexThatIsBehind(t *testing.T) {
	for _, indexed := range []int{0, 2} {
		inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
			w.write(t, stream, indexed, 1)
			release := w.HoldIndexes()
			w.write(t, stream, 3-indexed, 1)
			c, p := w.behindProxy(t)
			var subs []*subscription.Subscription
			for _, from := range []es.Checkpoint{es.Start, es.End} {
				sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: es.AllStreams, Where: index, From: from})
				require.NoError(t, err)
				defer func() { _ = sub.Close() }()
				subs = append(subs, sub)
			}
			all := []string{"0@account-1", "1@account-1", "2@account-1", "3@account-1"}
			require.ElementsMatch(t, all[:indexed], mustNames(t, subs[0].Events(forAWhile(t)))) // the proxy ends the call four times
			p.Crash()
			require.Empty(t, mustNames(t, subs[0].Events(forAWhile(t))))
			w.write(t, stream, 1, 1)
			release()
			require.Equal(t, all[indexed:], mustNames(t, subs[0].Events(forAWhile(t))))
			require.Equal(t, all[3:], mustNames(t, subs[1].Events(forAWhile(t))), "from End")
		})
	}
}

func TestAnIndexThatTheServerDoesNotHaveIsAnError(t *testing.T) {
	switchedOff := server.Dialect261()
	switchedOff.NoIndexes = true
	for dialect, want := range map[server.Dialect]error{server.Dialect2310(): errors.ErrUnsupported, switchedOff: es.ErrStreamNotFound} {
		inWorld(t, dialect, func(t *testing.T, w *world) {
			w.write(t, stream, 1, 1)
			for target, want := range map[string]error{w.AdminURL(): errors.ErrUnsupported, w.grpc(): want} {
				c := w.far(t, target)
				for _, read := range []events{
					c.ReadAll(t.Context(), es.Start, index),
					c.ReadAll(t.Context(), es.End, index, es.Backward()),
					subscribed(forAWhile(t), c, subscription.Config{Stream: es.AllStreams, Where: index}),
				} {
					_, err := names(read)
					require.ErrorIs(t, err, want)
					require.ErrorContains(t, err, `"$idx-ce-account"`)
				}
			}
		})
	}
	mixed := es.StreamPrefix("a", "$idx-all")
	_, err := private.FilterMessage(mixed)
	require.ErrorIs(t, err, es.ErrArgument)
}

func TestACategoryHasTheSameEventsOnEveryServer(t *testing.T) {
	switchedOff := server.Dialect261()
	switchedOff.NoIndexes = true
	for _, dialect := range []server.Dialect{server.Dialect41(), server.Dialect2310(), switchedOff, server.Dialect260(), server.Dialect261()} {
		inWorld(t, dialect, func(t *testing.T, w *world) {
			write := func() {
				for _, name := range []string{"account", "accounts-1", stream} {
					_, err := w.writer.Append(t.Context(), name, es.Any, []es.EventData{{Type: "happened"}, {Type: "$other"}})
					require.NoError(t, err)
				}
			}
			write()
			defer w.HoldIndexes()()
			write()
			want, where := []string{"0@account-1", "2@account-1"}, es.Category("account")
			var subs []*subscription.Subscription
			for protocol, target := range w.targets() {
				c := w.far(t, target)
				require.Equal(t, want, mustNames(t, c.ReadAll(t.Context(), es.Start, where)), protocol)
				sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: es.AllStreams, Where: where})
				require.NoError(t, err)
				defer func() { _ = sub.Close() }()
				require.Equal(t, want, mustNames(t, sub.Events(forAWhile(t))), protocol)
				subs = append(subs, sub)
			}
			write()
			for _, sub := range subs {
				require.Equal(t, []string{"4@account-1"}, mustNames(t, sub.Events(forAWhile(t))))
			}
		})
	}
	for _, name := range []string{"", "account-", "$ce"} {
		invalid := es.Category(name)
		_, err := private.FilterMessage(invalid)
		require.ErrorIs(t, err, es.ErrArgument, name)
	}
}

// An index sorts by the prepare position, so the event of the transaction comes before the one that was committed first.
func TestATransactionInAnIndex(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, 1, 1)
		tx, err := w.writer.StartTransaction(t.Context(), "account-2", es.Any)
		require.NoError(t, err)
		require.NoError(t, tx.Write(t.Context(), []es.EventData{{Type: "happened"}}))
		w.write(t, stream, 1, 1)
		_, err = tx.Commit(t.Context())
		require.NoError(t, err)
		c := w.far(t, w.grpc())
		for _, size := range []int{2, 500} {
			got := mustNames(t, c.ReadAll(t.Context(), es.Start, es.Category("account"), es.PageSize(size)))
			require.Equal(t, []string{"0@account-1", "1@account-1", "0@account-2"}, got)
		}
		_, err = names(subscribed(forAWhile(t), c, subscription.Config{Stream: es.AllStreams, Where: index}))
		require.ErrorContains(t, err, `the events of a transaction in the wrong order in the index "$idx-ce-account"`)
	})
}

func TestAnEventHasItsPositionOverGRPC(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		want := w.write(t, stream, 1, 1).Position
		c, ctx := w.far(t, w.grpc()), t.Context()
		require.NoError(t, persistent.Create(ctx, c, stream, "workers", persistent.DefaultSettings()))
		group, err := persistent.Join(ctx, c, persistent.Config{Stream: stream, Group: "workers"})
		require.NoError(t, err)
		defer func() { _ = group.Close() }()
		message, err := group.Recv(ctx)
		require.NoError(t, err)
		single, err := c.ReadEvent(ctx, stream, es.At(0))
		require.NoError(t, err)
		got := []es.ResolvedEvent{message.ResolvedEvent, single}
		for _, read := range []events{c.ReadStream(ctx, stream, es.End, es.Backward()), subscribed(forAWhile(t), c, subscription.Config{Stream: stream})} {
			for e, err := range read {
				require.NoError(t, err)
				got = append(got, e)
				break
			}
		}
		require.Len(t, got, 4)
		for i, e := range got {
			require.Equal(t, []any{want, es.After(0)}, []any{e.Position, e.Checkpoint()}, i)
		}
	})
}
