package store_test

import (
	"encoding/binary"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// knownIDs is a simple implementation to compare IDs with.
type knownIDs struct {
	limit, size int
	order       []uuid.UUID
	refs        map[uuid.UUID]store.EventRef
}

func (m *knownIDs) add(id uuid.UUID, p store.EventRef) {
	if _, known := m.refs[id]; known {
		return
	}
	m.refs[id] = p
	m.order = append(m.order, id)
	m.size += 28 + 2*len(p.Stream)
	for m.size > m.limit {
		oldest := m.order[0]
		m.size -= 28 + 2*len(m.refs[oldest].Stream)
		m.order = m.order[1:]
		delete(m.refs, oldest)
	}
}

// TestIDsFollowTheirModel adds ids, some of them again, until old ones are forgotten. The names of their streams have
// different lengths, and one is larger than the limit.
func TestIDsFollowTheirModel(t *testing.T) {
	t.Parallel()
	for seed := range testenv.ByLane[uint64](2, 20) {
		r := rand.New(rand.NewPCG(seed, seed))
		limit := 1 << (8 + r.IntN(10))
		ids := store.NewIDs(limit)
		model := knownIDs{limit: limit, refs: make(map[uuid.UUID]store.EventRef)}
		universe := 1 + r.IntN(2*limit/30)
		for n := range 5000 {
			id := uuid.UUID{0: byte(r.IntN(universe)), 1: byte(r.IntN(universe) >> 8), 15: 1}
			p := store.EventRef{Stream: strings.Repeat("s", r.IntN(20)), Number: int64(n)}
			if r.IntN(1000) == 0 {
				p.Stream = strings.Repeat("s", limit)
			}
			ids.Add(id, p)
			model.add(id, p)
			require.Equal(t, len(model.refs), ids.Len(), "seed %d, id %d", seed, n)
			for _, id := range []uuid.UUID{id, {0: byte(r.IntN(universe)), 1: byte(r.IntN(universe) >> 8), 15: 1}} {
				want, wantKnown := model.refs[id]
				got, known := ids.Find(id)
				require.Equal(t, wantKnown, known, "seed %d, id %d", seed, n)
				require.Equal(t, want, got, "seed %d, id %d", seed, n)
			}
		}
		for id, want := range model.refs {
			got, known := ids.Find(id)
			require.True(t, known)
			require.Equal(t, want, got)
		}
	}
}

func BenchmarkIDs(b *testing.B) {
	ids := store.NewIDs(store.IDsLimit)
	b.ReportAllocs()
	var id uuid.UUID
	n := uint64(0)
	for b.Loop() {
		n++
		binary.BigEndian.PutUint64(id[:], n*0x9E3779B97F4A7C15) // not in ascending order
		if _, known := ids.Find(id); !known {
			ids.Add(id, store.EventRef{Stream: "bench", Number: int64(n)})
		}
	}
}

// TestIDsAreTakenBack checks that earlier ids stay, and that nothing remains of those that were taken back.
func TestIDsAreTakenBack(t *testing.T) {
	t.Parallel()
	ids := store.NewIDs(30 * 100)
	for n := range int64(50) {
		ids.Add(id("a", n), store.EventRef{Stream: "a", Number: n})
	}
	for round := range int64(2000) {
		mark := ids.Savepoint()
		for n := range int64(40) {
			ids.Add(id("b", 40*round+n), store.EventRef{Stream: "b", Number: n})
		}
		ids.RollbackTo(mark)
		_, known := ids.Find(id("b", 40*round))
		require.False(t, known)
	}
	require.Equal(t, 50, ids.Len())
	for n := range int64(50) {
		_, known := ids.Find(id("a", n))
		require.True(t, known, n)
	}
	// With more ids than it can hold, the oldest are forgotten, and so are those that were taken back.
	mark := ids.Savepoint()
	for n := range int64(1000) {
		ids.Add(id("c", n), store.EventRef{Stream: "c", Number: n})
	}
	ids.RollbackTo(mark)
	require.Zero(t, ids.Len())
}
