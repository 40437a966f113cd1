package client_test

import (
	"context"
	"encoding/json"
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

func TestBlindMetadataUncoversOnlyWhatTheCallerHasSeen(t *testing.T) {
	const covered = `{"$tb":2,"$acl":{"$r":"hr"}}`
	type metadata = eventstore.StreamMetadata
	uncovered := func(m metadata) metadata {
		m.TruncateBefore = 0
		m.ACL = nil
		m.MaxCount = 9
		return m
	}

	onGuardedServers(t, func(t *testing.T, g *guarded) {
		g.fill("template", `{"$maxCount":9}`)
		for stream, tt := range map[string]struct {
			expected eventstore.ExpectedVersion
			change   func(stored metadata) metadata
			want     string
		}{
			"Any":                             {eventstore.Any, func(metadata) metadata { return metadata{MaxCount: 9} }, `{"$maxCount":9,"$tb":2,"$acl":{"$r":"hr"}}`},
			"StreamExists":                    {eventstore.StreamExists, func(metadata) metadata { return metadata{MaxCount: 9} }, `{"$maxCount":9,"$tb":2,"$acl":{"$r":"hr"}}`},
			"another ACL":                     {eventstore.Any, func(metadata) metadata { return metadata{ACL: &eventstore.ACL{}} }, `{"$tb":2,"$acl":{}}`},
			"another stream":                  {eventstore.Any, func(metadata) metadata { return g.metadata("template") }, `{"$maxCount":9,"$tb":2,"$acl":{"$r":"hr"}}`},
			"a changed read":                  {eventstore.Any, uncovered, `{"$maxCount":9}`},
			"an emptied read":                 {eventstore.Any, func(m metadata) metadata { return metadata{Raw: m.Raw} }, `{}`},
			"a zero value at a named version": {0, func(metadata) metadata { return metadata{} }, `{}`},
			"a named version":                 {0, func(metadata) metadata { return metadata{MaxCount: 9} }, `{"$maxCount":9}`},
		} {
			g.fill(stream, covered)
			_, err := g.SetMetadata(t.Context(), stream, tt.expected, tt.change(g.metadata(stream)))
			require.NoError(t, err, stream)
			require.JSONEq(t, tt.want, string(g.metadata(stream).Raw), stream)
		}
	})
}

func TestEmptyMetadataIsRefusedWhereItWouldUncoverEvents(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		for stored, isRefused := range map[string]bool{
			`{"$tb":2}`:                    true,
			`{"$acl":{"$r":"hr"}}`:         true,
			`{"$acl":{"$r":"$all"}}`:       false,
			`{"$maxAge":60}`:               false,
			`{"$tb":2,"$maxCount":"many"}`: false, // servers ignore it
		} {
			for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.StreamExists} {
				g.fill(stored, stored)
				empty := eventstore.StreamMetadata{Custom: map[string]json.RawMessage{}}

				_, err := g.SetMetadata(t.Context(), stored, expected, empty)

				if isRefused {
					require.ErrorIs(t, err, eventstore.ErrArgument, stored)
					require.Equal(t, stored, string(g.metadata(stored).Raw))
					continue
				}
				require.NoError(t, err, stored)
				require.Equal(t, "{}", string(g.metadata(stored).Raw))
			}
		}
	})
}

func TestARetentionAtEachStartBringsNoDeletedEventBack(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		g.fill("cart", `{}`)
		_, err := g.Delete(t.Context(), "cart", eventstore.Any)
		require.NoError(t, err)

		for range 3 {
			_, err = g.SetMetadata(t.Context(), "cart", eventstore.Any, eventstore.StreamMetadata{MaxCount: 9})
			require.NoError(t, err)
			require.Empty(t, visible(t, g.Client, "cart"))
		}
	})
}

func TestBlindMetadataUndoesNoConcurrentProtection(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		var isDelayed atomic.Bool
		g.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents && !isDelayed.Swap(true) {
				return eventstoretest.Delay(time.Second)
			}
			return eventstoretest.Pass
		})
		operator := g.srv.Client(t)
		time.AfterFunc(time.Second/2, func() {
			_, err := operator.SetRawMetadata(t.Context(), "salary", eventstore.Any, []byte(`{"$acl":{"$r":"hr"}}`))
			assert.NoError(t, err)
		})

		_, err := g.SetMetadata(t.Context(), "salary", eventstore.Any, eventstore.StreamMetadata{MaxCount: 9})

		require.NoError(t, err)
		require.JSONEq(t, `{"$maxCount":9,"$acl":{"$r":"hr"}}`, string(g.metadata("salary").Raw))
	})
}

func TestABlindWriteThatChangesNothingStoresNothing(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		for stream, m := range map[string]eventstore.StreamMetadata{
			"empty":      {},
			"retention":  {MaxCount: 5},
			"everything": {MaxCount: 5, TruncateBefore: 1, ACL: &eventstore.ACL{Read: []string{"hr"}}},
		} {
			for _, expected := range []eventstore.ExpectedVersion{eventstore.Any, eventstore.Any, eventstore.StreamExists} {
				written, err := g.SetMetadata(t.Context(), stream, expected, m)
				require.NoError(t, err, stream)
				require.Zero(t, written.Last, stream)
				require.Zero(t, g.metadata(stream).Version, stream)
			}
		}
	})
}

func TestABlindWriteOfEqualBytesIsStoredWhereItHasAnEffect(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		retention := eventstore.StreamMetadata{MaxCount: 5}
		notJSON := eventstore.EventData{Type: "$metadata", Data: []byte(`{"$maxCount":5}`)}
		require.NoError(t, errorOf(g.AppendOne(t.Context(), "$$ignored", eventstore.NoStream, notJSON)))

		require.NoError(t, errorOf(g.SetMetadata(t.Context(), "ignored", eventstore.Any, retention)))
		require.EqualValues(t, 5, g.metadata("ignored").MaxCount)

		// A rival changes the metadata after the read has shown that nothing needs to be done.
		g.fill("overtaken", `{"$maxCount":5}`)
		c := g.srv.Client(t, eventstore.WithHooks(&requestHook{before: func(request int64) {
			if request == 2 {
				g.fill("overtaken", `{"$maxCount":7}`)
			}
		}}))

		require.NoError(t, errorOf(c.SetMetadata(t.Context(), "overtaken", eventstore.Any, retention)))
		require.EqualValues(t, 5, g.metadata("overtaken").MaxCount)
	})
}

func TestACrowdOfWritersMakesAFewRequestsEach(t *testing.T) {
	for name, tt := range map[string]struct {
		write func(ctx context.Context, c *eventstore.Client, i int64) error
		limit int64 // of the requests for each writer
	}{
		"one retention": {func(ctx context.Context, c *eventstore.Client, _ int64) error {
			return errorOf(c.SetMetadata(ctx, "s", eventstore.Any, eventstore.StreamMetadata{MaxCount: 5}))
		}, 4},
		"different retentions": {func(ctx context.Context, c *eventstore.Client, i int64) error {
			return errorOf(c.SetMetadata(ctx, "s", eventstore.Any, eventstore.StreamMetadata{MaxCount: i + 1}))
		}, 20},
		"truncations": {func(ctx context.Context, c *eventstore.Client, i int64) error {
			return c.TruncateBefore(ctx, "s", i+1)
		}, 20},
	} {
		for _, writers := range []int64{100, 1000} {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				require.NoError(t, errorOf(srv.Client(t).Append(t.Context(), "s", eventstore.Any, numbered(int(writers)))))
				requests := &requestHook{before: func(int64) { time.Sleep(100 * time.Microsecond) }}
				c := srv.Client(t, eventstore.WithHooks(requests))

				began := time.Now()
				var running sync.WaitGroup
				for i := range writers {
					running.Go(func() { assert.NoError(t, tt.write(t.Context(), c, i)) })
				}
				running.Wait()

				t.Logf("%s: %d writers made %d requests in %v", name, writers, requests.count.Load(), time.Since(began))
				require.LessOrEqual(t, requests.count.Load(), tt.limit*writers, name)
			})
		}
	}
}

// The request is lost, and two other writes hide whether it was stored, because only the last metadata can be read.
func TestAChangeOfMetadataOutlastsAConflictInDoubt(t *testing.T) {
	for name, change := range map[string]func(context.Context, *eventstore.Client) error{
		"SetMetadata": func(ctx context.Context, c *eventstore.Client) error {
			return errorOf(c.SetMetadata(ctx, "s", eventstore.Any, eventstore.StreamMetadata{TruncateBefore: 2}))
		},
		"TruncateBefore": func(ctx context.Context, c *eventstore.Client) error {
			return c.TruncateBefore(ctx, "s", 2)
		},
	} {
		for _, isClosedLater := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				g := &guarded{Client: srv.Client(t), t: t}
				g.fill("s", `{}`)
				dropFirst(srv, messages.WriteEvents)
				time.AfterFunc(time.Second, func() {
					g.fill("s", `{"$maxAge":60}`)
					g.fill("s", `{"$maxAge":61}`)
				})

				var c *eventstore.Client
				c = srv.Client(t, eventstore.WithHooks(onWriteEnd(func() {
					if isClosedLater {
						time.AfterFunc(time.Microsecond, func() { assert.NoError(t, c.Close()) })
					}
				})))
				err := change(t.Context(), c)

				if isClosedLater {
					require.ErrorIs(t, err, eventstore.ErrClosed, name)
					require.True(t, eventstore.MaybeApplied(err), name)
					return
				}
				require.NoError(t, err, name)
				require.EqualValues(t, 2, g.metadata("s").TruncateBefore, name)
			})
		}
	}
}
