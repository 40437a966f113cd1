package chief_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/messages"
)

// compactionTime is enough for a round of compaction. Package readside has the tests with read sides.
const compactionTime = 6 * time.Second

func TestCompactExisting(t *testing.T) {
	for name, opts := range map[string][]eventstore.Option{"administrator": nil, "without the right to read $all": {eventstore.WithCredentials("", "")}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				es := run(t, eventstoretest.InMemory()).Client(t, opts...)
				n := start(t, es, chief.Config{KeepEvents: 3, CompactExisting: true})
				for _, remove := range []bool{false, true} {
					if remove {
						_, err := es.Delete(t.Context(), "bank-7", eventstore.Any)
						require.NoError(t, err)
						_, err = n.state("7")
						requireStatus(t, err, codes.NotFound, "")
					}
					require.Equal(t, int64(4), balanceOf(n.ok("7", "1 1 1 1").GetState()))
					require.Equal(t, int64(5), balanceOf(n.ok("7", "1").GetState()))
					time.Sleep(compactionTime)
					require.Len(t, storedEvents(t, es, "bank-7"), 3)
				}
				for id, limit := range map[string]int{"fewer": 2, "more": 4} {
					_, err := es.SetMetadata(t.Context(), "bank-"+id, eventstore.NoStream, eventstore.StreamMetadata{MaxCount: int64(limit)})
					require.NoError(t, err)
					n.ok(id, "1 1 1 1 1 1")
					time.Sleep(compactionTime)
					require.Len(t, storedEvents(t, es, "bank-"+id), limit, "somebody else has set a limit")
				}
			})
		})
	}
}

// The entities got their events before KeepEvents was set or lowered, and get no further command. Streams that cannot be truncated
// do not hold up the others.
func TestCompactionOfIdleEntities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		es := run(t, eventstoretest.InMemory()).Client(t)
		n := start(t, es, chief.Config{})
		for _, id := range []string{"soft", "hard", "broken", "idle"} {
			n.ok(id, "1 1 1 1 1 1")
		}
		_, err := es.Delete(t.Context(), "bank-soft", eventstore.Any)
		require.NoError(t, err)
		_, err = es.HardDelete(t.Context(), "bank-hard", eventstore.Any)
		require.NoError(t, err)
		_, err = es.SetRawMetadata(t.Context(), "bank-broken", eventstore.Any, []byte(`{"$maxCount":"3"}`))
		require.NoError(t, err)
		_, err = es.SetMetadata(t.Context(), "bank-idle", eventstore.Any, eventstore.StreamMetadata{CacheControl: time.Minute})
		require.NoError(t, err)
		for _, keep := range []int{4, 1} {
			n = start(t, es, chief.Config{KeepEvents: int64(keep), CompactExisting: true})
			time.Sleep(compactionTime)
			require.Len(t, storedEvents(t, es, "bank-idle"), keep)
			require.NoError(t, n.service.Close())
		}
		m, err := es.Metadata(t.Context(), "bank-idle")
		require.NoError(t, err)
		require.Equal(t, time.Minute, m.CacheControl)
		m, err = es.Metadata(t.Context(), "bank-soft")
		require.NoError(t, err)
		require.True(t, m.SoftDeleted())
		require.Len(t, storedEvents(t, es, "bank-broken"), 6)
	})
}

// A program that has set KeepEvents after some entities were created must not lose their history.
func TestKeepEventsAloneLeavesExistingEntities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		es := run(t, eventstoretest.InMemory()).Client(t)
		start(t, es, chief.Config{}).ok("old", "1 1 1")
		n := start(t, es, chief.Config{KeepEvents: 1})
		n.ok("old", "1")
		n.ok("new", "1 1 1")
		time.Sleep(compactionTime)
		require.Len(t, storedEvents(t, es, "bank-old"), 4)
		require.Len(t, storedEvents(t, es, "bank-new"), 1)
	})
}

func TestKeepEventsAloneWaitsForReadSides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		es := run(t, eventstoretest.InMemory()).Client(t)
		setSides := func(sides string) {
			_, err := es.AppendOne(t.Context(), "bank~readsides", eventstore.Any, eventstore.EventData{
				Type: "readsides", JSON: true, Data: []byte(`{"format":1,"shards":1,"sides":` + sides + `}`),
			})
			require.NoError(t, err)
		}
		n := start(t, es, chief.Config{KeepEvents: 1})
		n.ok("before", "1 1 1")
		setSides(`{"accounts":{"from":"start"}}`)
		n.ok("after", "1 1 1")
		require.Len(t, storedEvents(t, es, "bank-after"), 3, "it has no $maxCount even for a moment")
		for _, want := range []int{3, 1} {
			time.Sleep(compactionTime)
			require.Len(t, storedEvents(t, es, "bank-before"), want)
			require.Len(t, storedEvents(t, es, "bank-after"), want)
			setSides(`{}`)
		}
	})
}

func TestCompactionKeepsIdempotencyKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, run(t, eventstoretest.InMemory()).Client(t), chief.Config{KeepEvents: 1, CompactExisting: true})
		send := func(key string) (int64, error) {
			r, err := n.process(metadata.AppendToOutgoingContext(t.Context(), chief.IdempotencyKeyHeader, key), "7", "1")
			return balanceOf(r.GetState()), err
		}
		for _, key := range []string{"first", "second"} {
			_, err := send(key)
			require.NoError(t, err)
		}
		time.Sleep(compactionTime)
		_, err := send("first")
		requireStatus(t, err, codes.AlreadyExists, "already processed")
		balance, err := send("second")
		require.NoError(t, err)
		require.Equal(t, int64(2), balance)
	})
}

// The progress is stored in this format. A process continues there, and an idle one writes nothing.
func TestTheProgressOfCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		es := run(t, eventstoretest.InMemory()).Client(t)
		n := start(t, es, chief.Config{})
		n.ok("before", "1 1 1")
		last, err := es.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		n.ok("after", "1 1 1")
		_, err = es.AppendOne(t.Context(), "bank~compaction", eventstore.NoStream, eventstore.EventData{
			Type: "compaction", JSON: true, Data: []byte(`{"keep":1,"existing":true,"events":{"at":"` + last.Checkpoint().String() + `"},"limits":{"at":"start"}}`),
		})
		require.NoError(t, err)
		start(t, es, chief.Config{KeepEvents: 1, CompactExisting: true})
		time.Sleep(10 * compactionTime)
		require.Len(t, storedEvents(t, es, "bank-before"), 3)
		require.Len(t, storedEvents(t, es, "bank-after"), 1)
		last, err = es.LastEvent(t.Context(), "bank~compaction")
		require.NoError(t, err)
		require.Equal(t, int64(1), last.Event.Number)
	})
}

// A truncation that was resent after a reconnect must be undone. If that fails for one entity, the log names it, and
// the truncations of the others are still undone.
func TestATruncationThatCannotBeUndoneIsLogged(t *testing.T) {
	for name, failing := range map[string]int{"the resent truncation fails": 2, "the undo fails": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := run(t, eventstoretest.InMemory())
				var log locked.Text
				es := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
				n := start(t, es, chief.Config{})
				n.ok("ann", "1 1 1")
				n.ok("bob", "1 1 1")

				var mu sync.Mutex
				writes := make(map[string]int)
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					var w messages.Append
					if f.Command != messages.WriteEvents || w.Decode(f.Body, nil) != nil || !strings.HasPrefix(w.Stream, "$$bank-") {
						return eventstoretest.Pass
					}

					mu.Lock()
					defer mu.Unlock()
					writes[w.Stream]++
					switch {
					case len(writes) == 1:
						return eventstoretest.Drop // until both truncations are in flight
					case writes[w.Stream] == 1:
						return eventstoretest.Cut
					case w.Stream == "$$bank-ann" && writes[w.Stream] == failing:
						return eventstoretest.Answer(messages.BadRequest, nil)
					case w.Stream == "$$bank-bob" && writes[w.Stream] == 3:
						return eventstoretest.NotReady() // delays this undo until the other write has failed
					}
					return eventstoretest.Pass
				})
				start(t, es, chief.Config{KeepEvents: 1, CompactExisting: true})
				time.Sleep(compactionTime + 2*time.Second)

				require.Contains(t, log.String(), `check its $tb" stream=bank-ann truncate_before=2 previous=0`)
				require.NotContains(t, log.String(), "stream=bank-bob")
				require.Len(t, storedEvents(t, es, "bank-bob"), 3)
			})
		})
	}
}
