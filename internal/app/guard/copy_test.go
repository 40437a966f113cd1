package guard_test

import (
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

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

	g := guard.New(reflect.TypeFor[*node](), nil, false)
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 1))
		var plain any
		var step guard.Step
		for range 150 {
			before := step
			step.Event = r.Uint64()
			step.IsOwn = step.IsOwn && r.IntN(2) == 0
			if step.IsOwn {
				step = g.Apply(step, evolve)
			} else {
				require.False(t, guard.Changes(before.State, func() { step = g.Apply(step, evolve) }), "seed %d", seed)
			}
			plain = evolve(plain, step.Event)

			for range r.IntN(3) {
				own := g.Copy(step.State, step.Notes)
				require.True(t, reflect.DeepEqual(plain, own), "seed %d", seed)
				for range 5 {
					evolve(own, r.Uint64())
				}
			}
		}
		runtime.GC()
		require.True(t, reflect.DeepEqual(plain, step.State), "seed %d", seed)
	}
}

func TestWhatEvolveTakesFromOutsideKeepsItsIdentity(t *testing.T) {
	type service struct {
		mu    *sync.Mutex
		calls map[int]int
	}
	type state struct {
		sentinel, own *big.Int
		wrapped       error
		byPointer     map[*big.Int]int
		defaults      []int
		service       service
	}
	sentinel, defaults, outside := big.NewInt(1), []int{1}, service{new(sync.Mutex), map[int]int{}}
	g := guard.New(reflect.TypeFor[state](), nil, false)
	step := g.Apply(guard.Step{}, func(_, _ any) any {
		return state{sentinel, big.NewInt(1), fmt.Errorf("closed: %w", io.EOF), map[*big.Int]int{sentinel: 1}, defaults, outside}
	})

	for i := range 3 {
		s := g.Copy(step.State, step.Notes).(state)
		require.True(t, s.sentinel == sentinel && s.byPointer[sentinel] == 1 && errors.Is(s.wrapped, io.EOF))
		require.Equal(t, []int{1, 1, i}, []int{int(s.own.Int64()), s.defaults[0], s.service.calls[0]})
		s.own.SetInt64(2)
		s.defaults[0]++
		s.service.calls[0]++
	}
}

func TestValuesOfOtherPackagesAreEqualToTheirCopies(t *testing.T) {
	type values struct {
		at      time.Time
		address netip.Addr
		t       reflect.Type
		empty   *struct{}
	}
	same := values{time.Now(), netip.MustParseAddr("fe80::1%lan"), reflect.TypeFor[int](), new(struct{})}
	require.True(t, *guard.DeepCopy(&same).(*values) == same)

	message, err := structpb.NewStruct(map[string]any{"a": []any{1, "b"}})
	require.NoError(t, err)
	require.Positive(t, proto.Size(message))
	require.True(t, proto.Equal(message, guard.DeepCopy(message).(proto.Message)))
	require.Len(t, guard.DeepCopy(map[float64][]int{math.NaN(): {1}}), 1)
}
