package client_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

func TestAnotherProcessFinishesAnUndelete(t *testing.T) {
	for _, command := range []messages.Command{messages.WriteEvents, messages.WriteEventsCompleted} {
		for _, lost := range []int64{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				ctx, srv := t.Context(), eventstoretest.Run(t, eventstoretest.InMemory())
				client := srv.Client(t)
				_, err := client.Append(ctx, "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
				_, err = client.Delete(ctx, "s", eventstore.Any)
				require.NoError(t, err)
				var frames atomic.Int64
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == command && frames.Add(1) == lost {
						return eventstoretest.Drop
					}
					return eventstoretest.Pass
				})
				short, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				err = client.Undelete(short, "s")
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.True(t, eventstore.MaybeApplied(err))
				require.ErrorContains(t, err, "call Undelete again")

				client = srv.Client(t)
				require.NoError(t, client.Undelete(ctx, "s"))
				m, err := client.Metadata(ctx, "s")
				require.NoError(t, err)
				require.Equal(t, "{}", string(m.Raw))
				_, err = client.ReadEvent(ctx, "s", eventstore.Start)
				require.NoError(t, err)
			})
		}
	}
}

// deletedAndRecreated leaves the stream "s" as an Undelete does that stops after its first write.
func deletedAndRecreated(g *guarded) {
	g.t.Helper()
	g.fill("s", `{}`)
	require.NoError(g.t, errorOf(g.Delete(g.t.Context(), "s", 2)))

	ctx, stop := context.WithCancel(g.t.Context())
	defer stop()
	stopping := g.srv.Client(g.t, eventstore.WithHooks(onWriteEnd(stop)))
	err := stopping.Undelete(ctx, "s")
	require.ErrorIs(g.t, err, context.Canceled)
	require.True(g.t, eventstore.MaybeApplied(err))
}

func TestTheStoredFormOfAnUnfinishedUndelete(t *testing.T) {
	const stored = `{"unfinishedUndelete":3,"$tb":3}`

	onGuardedServers(t, func(t *testing.T, g *guarded) {
		deletedAndRecreated(g)
		require.JSONEq(t, stored, string(g.metadata("s").Raw))

		require.NoError(t, g.Undelete(t.Context(), "s"))
		require.Len(t, visible(t, g.Client, "s"), 3)
	})
}

func TestUndeleteLeavesALaterTruncationAlone(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		deletedAndRecreated(g)
		require.NoError(t, errorOf(g.Append(t.Context(), "s", 2, numbered(2))))
		require.NoError(t, g.TruncateBefore(t.Context(), "s", 4))

		require.NoError(t, g.Undelete(t.Context(), "s"))
		require.Equal(t, []int64{4}, visible(t, g.Client, "s"))
	})
}

func TestARivalBetweenTheWritesOfUndelete(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		for stream, tt := range map[string]struct {
			rival      func(stream string) error
			isRestored bool
		}{
			"undeletes too": {func(stream string) error { return g.Undelete(t.Context(), stream) }, true},
			"appends":       {func(stream string) error { return errorOf(g.Append(t.Context(), stream, 2, numbered(1))) }, true},
			"deletes again": {func(stream string) error { return errorOf(g.Delete(t.Context(), stream, 2)) }, true},
			"sets a retention": {func(stream string) error {
				return errorOf(g.SetMetadata(t.Context(), stream, eventstore.Any, eventstore.StreamMetadata{MaxCount: 9}))
			}, false},
		} {
			g.fill(stream, `{}`)
			require.NoError(t, errorOf(g.Delete(t.Context(), stream, 2)))
			var once sync.Once
			interfere := func() { once.Do(func() { assert.NoError(t, tt.rival(stream), stream) }) }

			err := g.srv.Client(t, eventstore.WithHooks(onWriteEnd(interfere))).Undelete(t.Context(), stream)

			if !tt.isRestored {
				require.ErrorContains(t, err, "call SetMetadata", stream)
				m := g.metadata(stream)
				m.TruncateBefore = 0
				err = errorOf(g.SetMetadata(t.Context(), stream, m.Version, m))
			}
			require.NoError(t, err, stream)
			require.Contains(t, visible(t, g.Client, stream), int64(0), stream)
		}
	})
}
