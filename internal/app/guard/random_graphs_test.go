package guard_test

import (
	"math/rand/v2"
	"reflect"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/guard"
)

// node has each kind of reference.
type node struct {
	n      int
	next   *node
	number *int
	pair   *[2]int
	list   []int
	nodes  []node
	byKey  map[int]*node
	counts map[int]int
	boxed  any
}

// change makes a random change, to a random part of the graph. Most make an alias or a cycle.
func change(root *node, r *rand.Rand) {
	pick := func() *node {
		at := root
		for range r.IntN(6) {
			boxed, _ := at.boxed.(*node)
			options := []*node{at.next, at.byKey[r.IntN(2)], boxed, nil}
			if len(at.nodes) > 0 {
				options[3] = &at.nodes[r.IntN(len(at.nodes))]
			}
			if next := options[r.IntN(4)]; next != nil {
				at = next
			}
		}
		return at
	}

	a, b := pick(), pick()
	switch r.IntN(12) {
	case 0:
		a.next = &node{list: make([]int, 20), nodes: make([]node, 4), byKey: map[int]*node{}, counts: map[int]int{}}
	case 1:
		a.next = b
	case 2:
		a.number = &b.n
	case 3:
		a.list, a.nodes = b.list[len(b.list)/3:], b.nodes[:len(b.nodes)*2/3]
	case 4:
		a.list, a.nodes = b.list[:len(b.list)*2/3], b.nodes[len(b.nodes)/3:]
	case 5:
		a.byKey, a.counts = b.byKey, b.counts
	case 6:
		a.boxed = []any{b, *b, b.list}[r.IntN(3)]
	case 7:
		if len(b.list) > 1 {
			a.number, a.pair = &b.list[r.IntN(len(b.list))], (*[2]int)(b.list[r.IntN(len(b.list)-1):])
		}
	case 8:
		if a.byKey != nil {
			a.byKey[r.IntN(2)] = b
			a.counts[r.IntN(20)]++
		}
	default:
		a.n++
		for i := range a.list {
			a.list[i]++
		}
		if a.number != nil {
			*a.number += 7
		}
		if a.pair != nil {
			a.pair[1] += 3
		}
	}
}

func TestEachCopyBehavesLikeTheResultOfAPlainLoop(t *testing.T) {
	evolve := func(state, seed any) any {
		root, _ := state.(*node)
		if root == nil {
			root = new(node)
		}
		change(root, rand.New(rand.NewPCG(seed.(uint64), 0)))
		return root
	}

	g := guardOf(reflect.TypeFor[*node]())
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 1))
		var plain any
		var held guard.Held
		for range 150 {
			event := guard.Event{Value: r.Uint64()}
			held.IsOwn = held.IsOwn && r.IntN(2) == 0
			before := held
			hasChanged := guard.Changes(before.State, func() {
				var err error
				held, err = g.Apply(before, event, nil, evolve)
				require.NoError(t, err)
			})
			require.True(t, before.IsOwn || !hasChanged, "seed %d", seed)
			plain = evolve(plain, event.Value)

			for range r.IntN(3) {
				own, err := g.Copy(held.State, held.Notes)
				require.NoError(t, err)
				require.True(t, reflect.DeepEqual(plain, own), "seed %d", seed)
				for range 5 {
					evolve(own, r.Uint64())
				}
			}
		}
		runtime.GC()
		require.True(t, reflect.DeepEqual(plain, held.State), "seed %d", seed)
	}
}
