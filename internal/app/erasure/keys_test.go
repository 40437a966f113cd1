package erasure

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKeySetsAgreeWithMaps(t *testing.T) {
	type name struct {
		person string
		id     KeyID
	}
	names := func(keys []*Key) (list []name) {
		for _, k := range keys {
			list = append(list, name{k.Person, k.ID})
		}
		return list
	}
	random := rand.New(rand.NewPCG(1, 2))
	sets, models := []*keySet{nil}, []map[name]bool{{}}
	for range 300 {
		k := &Key{Person: strconv.Itoa(random.IntN(20)), ID: KeyID{byte(random.IntN(3))}}
		a, b := random.IntN(len(sets)), random.IntN(len(sets))
		model := map[name]bool{{k.Person, k.ID}: true}
		maps.Copy(model, models[a])
		maps.Copy(model, models[b])
		sets, models = append(sets, sets[a].union(setOf(k)).union(sets[b])), append(models, model)
	}
	for i, set := range sets { // afterwards, because no union may change an earlier set
		want := slices.Collect(maps.Keys(models[i]))
		require.Equal(t, len(want), set.len())
		require.ElementsMatch(t, want, names(set.appendAll(nil)))
		require.ElementsMatch(t, slices.DeleteFunc(want, func(n name) bool { return n.person != "1" }), names(set.appendOf(nil, "1")))
	}
}

// A view adds the keys of its trace to its entry after each event.
func TestAUnionWithOneMoreKeyCopiesFewNodes(t *testing.T) {
	var trace, entry *keySet
	n := 0
	add := func() {
		n++
		trace = trace.union(setOf(&Key{Person: strconv.Itoa(n)}))
		entry = entry.union(trace)
	}
	for range 10_000 {
		add()
	}
	require.Less(t, testing.AllocsPerRun(100, add), 100.0)
	require.Equal(t, n, entry.len())
}
