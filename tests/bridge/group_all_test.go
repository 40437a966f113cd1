package bridge_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
)

const allStreams = es.AllStreams

func joinAll(t *testing.T, c *es.Client, group string) *persistent.Subscription {
	t.Helper()
	sub, err := persistent.Join(t.Context(), c, persistent.Config{Stream: allStreams, Group: group})
	require.NoError(t, err)
	t.Cleanup(func() { _ = sub.Close() })
	return sub
}

func TestGroupOnAllBeginsWhereItShould(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		ctx := t.Context()
		first := write(t, w.grpc, "a", 1).Position
		second := write(t, w.grpc, "a", 1).Position
		s := persistent.DefaultSettings()
		s.Where = es.StreamPrefix("a")
		for group, from := range map[string]es.Checkpoint{"start": es.Start, "end": es.End, "at": es.AtPosition(second), "after": es.AfterPosition(second)} {
			s.From = from
			require.NoError(t, persistent.Create(ctx, w.grpc, allStreams, group, s))
		}
		require.ErrorIs(t, persistent.Create(ctx, w.grpc, allStreams, "at", s), persistent.ErrGroupExists)
		write(t, w.grpc, "other", 1)
		third := write(t, w.grpc, "a", 1).Position
		for group, want := range map[string]es.Position{"start": first, "end": third, "at": second, "after": second} {
			m, err := joinAll(t, w.grpc, group).Recv(ctx)
			require.NoError(t, err)
			require.Equal(t, es.AfterPosition(want), m.Checkpoint(), group)
		}
	})
}

func TestLifeOfAGroupOnAll(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		ctx, s := t.Context(), persistent.DefaultSettings()
		s.Where = es.EventTypeRegexp("^t$")
		require.NoError(t, persistent.Create(ctx, w.grpc, allStreams, "g", s))
		require.ErrorContains(t, persistent.Update(ctx, w.grpc, allStreams, "g", s), "cannot change the filter")
		require.ErrorContains(t, persistent.Create(ctx, w.grpc, "a", "g", s), "Where requires a group on $all")
		require.NoError(t, persistent.Update(ctx, w.grpc, allStreams, "g", persistent.DefaultSettings()))
		_, err := w.grpc.AppendOne(ctx, "a", es.Any, es.EventData{Type: "other"})
		require.NoError(t, err)
		write(t, w.grpc, "a", 1)

		sub := joinAll(t, w.grpc, "g")
		next := func(retries int) *persistent.Message {
			m, err := sub.Recv(ctx)
			require.NoError(t, err)
			require.Equal(t, []any{"a", int64(1), retries}, []any{m.Event.Stream, m.Event.Number, m.Retries})
			return m
		}
		require.NoError(t, next(0).Nack(ctx, persistent.ActionRetry, ""))
		require.NoError(t, next(1).Nack(ctx, persistent.ActionPark, "why"))
		synctest.Wait()
		a, err := admin.New(grpcTarget(w.server.HTTPURL()), es.WithDialer(w.network.Dial))
		require.NoError(t, err)
		require.NoError(t, a.ReplayParked(ctx, allStreams, "g"))
		require.NoError(t, next(0).Ack(ctx))
		require.NoError(t, persistent.Delete(ctx, w.grpc, allStreams, "g"))
		_, err = sub.Recv(ctx)
		require.ErrorIs(t, err, persistent.ErrGroupNotFound)

		s.From = es.At(1)
		require.ErrorContains(t, persistent.Create(ctx, w.grpc, allStreams, "g", s), "must be a position")
		err = persistent.Create(ctx, w.tcp, allStreams, "g", persistent.DefaultSettings())
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.ErrorContains(t, err, "kurrentdb://")
	})
}
