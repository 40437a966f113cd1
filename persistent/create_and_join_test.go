package persistent_test

import (
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

func TestManyProcessesCreateAndJoinAtOnce(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.add(stream)
		s := fromEnd
		s.MessageTimeout, s.CheckpointAfter = persistent.Never, persistent.Never
		cfg := persistent.Config{Stream: stream, Group: "abrechnung-ü", RetryDelay: time.Hour} // it fits only the timeout of the settings
		var starts sync.WaitGroup
		for range 5 {
			starts.Go(func() {
				if sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, s); assert.NoError(t, err) {
					assert.NoError(t, sub.Close())
				}
			})
		}
		starts.Wait()
		w.add(stream)
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, s)
		require.NoError(t, err)
		require.Equal(t, []string{"1@" + stream}, w.drain(sub))
		require.Empty(t, w.log.String())
	})
}

func TestCreateAndJoinSurvivesALostReply(t *testing.T) {
	inWorlds(t, []setup{tcp41}, func(t *testing.T, w *world) {
		var lost atomic.Bool
		w.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.CreatePersistentSubscriptionCompleted && !lost.Swap(true) {
				return eventstoretest.Cut
			}
			return eventstoretest.Pass
		})
		w.add(stream)
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, persistent.Config{Stream: stream, Group: group}, persistent.DefaultSettings())
		require.NoError(t, err)
		require.True(t, lost.Load())
		require.Len(t, w.drain(sub), 1)
	})
}

func TestCreateAndJoinReportsEachSettingThatDiffers(t *testing.T) {
	other := persistent.Settings{
		RawLinks: true, MessageTimeout: time.Minute, MaxRetries: 3, Buffer: 600, ReadBatch: 30, LiveBuffer: 700, CheckpointAfter: persistent.Never,
		CheckpointMin: 1, CheckpointMax: 2, MaxSubscribers: 4, Strategy: persistent.StrategyPinned, ExtraStatistics: true,
	}
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		cfg := persistent.Config{Stream: stream, Group: group}
		require.NoError(t, persistent.Create(t.Context(), w.client, stream, group, other))
		_, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, persistent.DefaultSettings())
		require.ErrorIs(t, err, persistent.ErrSettingsDiffer)
		require.ErrorContains(t, err, "MessageTimeout is 1m0s instead of 30s, MaxRetries is 3 instead of 10")
		for _, field := range reflect.VisibleFields(reflect.TypeFor[persistent.Settings]()) {
			if field.Name != "From" && field.Name != "Where" {
				require.ErrorContains(t, err, " "+field.Name+" is ")
			}
		}
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, other)
		require.NoError(t, err)
		require.NoError(t, sub.Close())

		cfg.MaxRetries = 3
		_, err = persistent.CreateAndJoin(t.Context(), w.client, cfg, other)
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

func TestCreateAndJoinOnAll(t *testing.T) {
	inWorlds(t, overGRPC, func(t *testing.T, w *world) {
		ctx, orders := t.Context(), eventstore.StreamPrefix("order-", "invoice-")
		filtered := settingsWith(func(s *persistent.Settings) { s.Where = orders })
		require.NoError(t, persistent.Create(ctx, w.client, all, "resolving", persistent.DefaultSettings()))
		require.NoError(t, persistent.Create(ctx, w.client, all, "filtered", filtered))
		w.add("order-1", "other-1")
		for name, want := range map[string]bool{"new": false, "resolving": true} {
			for range 2 {
				sub, err := persistent.CreateAndJoin(ctx, w.client, persistent.Config{Stream: all, Group: name, Where: orders}, persistent.DefaultSettings())
				require.NoError(t, err)
				require.NoError(t, sub.Close())
			}
			g, err := w.server.Admin(t).Group(ctx, all, name)
			require.NoError(t, err)
			require.Equal(t, want, g.Settings.ResolveLinks)
		}
		_, err := persistent.CreateAndJoin(ctx, w.client, persistent.Config{Stream: all, Group: "filtered", Where: orders}, persistent.DefaultSettings())
		require.ErrorIs(t, err, persistent.ErrSettingsDiffer)
		require.ErrorContains(t, err, `stream prefix "order-,invoice-"`)
		sub, err := persistent.CreateAndJoin(ctx, w.client, persistent.Config{Stream: all, Group: "filtered"}, filtered)
		require.NoError(t, err)
		require.NoError(t, sub.Close())
	})
}

func TestAUserWhoMayNotCreateGroupsJoinsOneThatExists(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		ctx, cfg := t.Context(), persistent.Config{Stream: stream, Group: group, CallOptions: []eventstore.CallOption{w.as("worker")}}
		_, err := persistent.CreateAndJoin(ctx, w.client, cfg, persistent.DefaultSettings())
		require.ErrorIs(t, err, persistent.ErrGroupNotFound)
		require.ErrorIs(t, err, eventstore.ErrAccessDenied)

		w.createWithOneEvent(func(*persistent.Settings) {})
		sub, err := persistent.CreateAndJoin(ctx, w.client, cfg, persistent.DefaultSettings())
		require.NoError(t, err)
		require.Len(t, w.drain(sub), 1)
		if private.Session(w.client).GRPC() {
			_, err = persistent.CreateAndJoin(ctx, w.client, cfg, settingsWith(func(s *persistent.Settings) { s.MaxRetries = 1 }))
			require.ErrorIs(t, err, persistent.ErrSettingsDiffer)
		} else {
			require.Contains(t, w.log.String(), "group settings were not compared")
		}
	})
}
