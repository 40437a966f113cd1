package linked_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/linked"
)

type item struct {
	rank int
	link linked.Link[item]
}

func TestAListBehavesLikeASlice(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	items := make([]item, 5)
	var list linked.List[item]
	var model []*item
	for range 2000 {
		it := &items[random.IntN(len(items))]
		at := slices.Index(model, it)
		require.Equal(t, at >= 0, list.Remove(&it.link))
		switch it.rank = random.IntN(4); {
		case at >= 0:
			model = slices.Delete(model, at, at+1)
		case random.IntN(2) == 0:
			list.Add(it, &it.link)
			model = append(model, it)
		default:
			list.AddInOrder(it, &it.link, func(other *item) bool { return other.rank > it.rank })
			at = len(model)
			for at > 0 && model[at-1].rank > it.rank {
				at--
			}
			model = slices.Insert(model, at, it)
		}

		var prev *item
		got := list.First()
		for _, want := range model {
			require.Same(t, want, got)
			require.Same(t, prev, got.link.Prev())
			prev, got = got, got.link.Next()
		}
		require.Nil(t, got)
	}
}

func TestAListAllocatesNothing(t *testing.T) {
	var list linked.List[item]
	a, b := new(item), new(item)
	require.Zero(t, testing.AllocsPerRun(10, func() {
		list.Add(a, &a.link)
		list.AddInOrder(b, &b.link, func(other *item) bool { return other == a })
		list.Remove(&a.link)
		list.Remove(&b.link)
	}))
}
