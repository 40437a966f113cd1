package guard

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

type chain struct{ next *chain }

type guardedCounter struct {
	sync.Mutex
	n int
}

// awkward has a field of each kind that a fingerprint must cover or leave out.
type awkward struct {
	counts  map[string]int
	nested  map[string]map[string]bool
	ratios  map[float64]float64
	list    []string
	bytes   []byte
	boxed   any
	at      *time.Time
	ring    *chain
	message *wrapperspb.StringValue
	guarded *guardedCounter
	hits    *atomic.Int64
	status  error
	format  func() string
}

func newAwkward() awkward {
	now := time.Now()
	a := awkward{
		counts: map[string]int{"a": 1, "b": 2}, nested: map[string]map[string]bool{"a": {}}, ratios: map[float64]float64{math.NaN(): math.NaN()},
		list: append(make([]string, 0, 4), "a", "b"), bytes: []byte("ab"), boxed: []any{1}, at: &now, ring: new(chain),
		message: wrapperspb.String("a"), guarded: new(guardedCounter), hits: new(atomic.Int64), status: errors.New("open"), format: now.String,
	}
	a.ring.next = a.ring
	return a
}

func isNoticed(use func(awkward)) bool {
	p, state := NewPurity(reflect.TypeFor[awkward](), "f", false, func(error) {}), newAwkward()
	call(p, "t", state, func() { use(state) })
	return p.IsBroken()
}

func TestPurityNoticesChanges(t *testing.T) {
	for name, change := range map[string]func(awkward){
		"a value of a map":       func(a awkward) { a.counts["a"]++ },
		"a new zero in a map":    func(a awkward) { a.counts[""] = 0 },
		"a deleted key":          func(a awkward) { delete(a.counts, "a") },
		"swapped values":         func(a awkward) { a.counts["a"], a.counts["b"] = 2, 1 },
		"an empty inner map":     func(a awkward) { a.nested["a"]["b"] = false },
		"the order of a slice":   func(a awkward) { a.list[0], a.list[1] = "b", "a" },
		"a byte":                 func(a awkward) { a.bytes[1]++ },
		"a type in an interface": func(a awkward) { a.boxed.([]any)[0] = true },
		"a time":                 func(a awkward) { *a.at = a.at.Add(1) },
		"a link":                 func(a awkward) { a.ring.next = nil },
		"a field of a message":   func(a awkward) { a.message.Value = "b" },
	} {
		require.True(t, isNoticed(change), name)
	}
}

func TestPurityAcceptsWhatChangesNoState(t *testing.T) {
	for name, use := range map[string]func(awkward){
		"nothing":              func(awkward) {},
		"the size of messages": func(a awkward) { proto.Size(a.message) },
		"the local time":       func(a awkward) { a.format() },
		"an atomic value":      func(a awkward) { a.hits.Add(1) },
		"a value with a lock":  func(a awkward) { a.guarded.n++ },
		"an append":            func(a awkward) { _ = append(a.list, "c") },
	} {
		require.False(t, isNoticed(use), name)
	}
}

func TestPurityNoticesAChangeBeforeAPanic(t *testing.T) {
	p, state := NewPurity(reflect.TypeFor[[]int](), "f", false, func(error) {}), []int{0}
	require.Panics(t, func() {
		call(p, "t", state, func() {
			state[0]++
			panic("a mistake")
		})
	})
	require.ErrorContains(t, p.Err(), `f has changed its argument of type []int in place, for an event of type "t"`)
	call(p, "t", state, func() {}) // the turn is free
}

func TestPurityChecksTheFirstCallsOfEachType(t *testing.T) {
	p := NewPurity(reflect.TypeFor[map[int]int](), "f", false, func(error) {})
	checks := func(eventType string, state map[int]int) (n int) {
		for ; p.Watches(eventType); n++ {
			call(p, eventType, state, func() {})
		}
		return n
	}
	large := make(map[int]int)
	for i := range purityBudget {
		large[i] = i
	}
	require.Equal(t, 1, checks("large", large))
	require.Equal(t, 278, checks("small", map[int]int{1: 1}))
	require.Equal(t, purityBudget, checks("empty", nil))
	for i := range 2 * maxEventTypes {
		p.Watches(fmt.Sprint(i))
	}
	require.Len(t, *p.spent.Load(), maxEventTypes)
}

func TestPurityIgnoresStatesThatCannotBeShared(t *testing.T) {
	type flat struct {
		Name string
		At   time.Time
		Sums [3]int
	}
	require.Nil(t, NewPurity(reflect.TypeFor[flat](), "f", true, nil))
}

// Without turns, the race detector reports the walk of one call and the write of another.
func TestChecksOfOneStreamTakeTurns(t *testing.T) {
	var changes atomic.Int64
	p, state := NewPurity(reflect.TypeFor[map[int]int](), "f", false, func(error) { changes.Add(1) }), map[int]int{}
	var calls sync.WaitGroup
	for range 8 {
		calls.Go(func() {
			for range 100 {
				call(p, "t", state, func() { state[0]++ })
			}
		})
	}
	calls.Wait()
	require.Equal(t, 800, state[0])
	require.EqualValues(t, 1, changes.Load())
}

// call is Purity.Call for a function without a result.
func call(p *Purity, eventType string, state any, f func()) {
	p.Call("s", eventType, state, func() any {
		f()
		return nil
	})
}

func TestPurityNoticesOnlyNestedAppends(t *testing.T) {
	type lists struct {
		outer        []int
		inner, alias *[]int
	}
	for name, c := range map[string]struct {
		apply     func(lists) any
		isNoticed bool
	}{
		"nested":           {func(l lists) any { return append(*l.inner, 1) }, true},
		"a nested queue":   {func(l lists) any { return append((*l.inner)[1:], 1) }, true},
		"outer":            {func(l lists) any { return append(l.outer, 1) }, false},
		"clipped":          {func(l lists) any { return append(slices.Clip(*l.inner), 1) }, false},
		"a longer reslice": {func(l lists) any { return (*l.inner)[:2] }, false},
		"not kept":         {func(l lists) any { return len(append(*l.inner, 1)) }, false},
	} {
		outer, inner := make([]int, 1, 4), make([]int, 1, 4)
		state := lists{outer, &inner, &outer}
		p := NewPurity(reflect.TypeFor[lists](), "f", false, func(error) {})
		p.Call("s", "t", state, func() any { return c.apply(state) })
		require.Equal(t, c.isNoticed, p.IsBroken(), name)
	}
}

func TestOnlyASmallStateIsCheckedForEveryNewEvent(t *testing.T) {
	for _, c := range []struct {
		size             int
		isNew, isNoticed bool
	}{{smallState, true, true}, {smallState + 1, true, false}, {1, false, false}} {
		p := NewPurity(reflect.TypeFor[[]int](), "f", false, func(error) {})
		call(p, "t", make([]int, purityBudget), func() {})
		state := make([]int, c.size)
		New(reflect.TypeFor[[]int](), nil, p).Apply(Step{EventType: "t", IsNew: c.isNew}, state, func() any {
			state[0]++
			return state
		})
		require.Equal(t, c.isNoticed, p.IsBroken(), c)
	}
}

func TestClippedChangesOnlyTheCapacityOfItsOwnSlices(t *testing.T) {
	type lists struct {
		field, none []int
		array       [1][]int
		boxed       any
		pointer     *[]int
	}
	list := make([]int, 1, 4)
	original := lists{field: list, array: [1][]int{list}, boxed: lists{field: list}, pointer: &list}
	clipped := Clipped(original).(lists)
	require.Equal(t, original, clipped)
	require.Nil(t, clipped.none)
	type holder struct{ list any } // the type is comparable, but not this value
	require.Equal(t, 1, cap(Clipped(holder{list}).(holder).list.([]int)))
	require.Same(t, original.pointer, clipped.pointer)
	capacities := func(l lists) []int {
		return []int{cap(l.field), cap(l.array[0]), cap(l.boxed.(lists).field), cap(*l.pointer)}
	}
	require.Equal(t, []int{1, 1, 1, 4}, capacities(clipped))
	require.Equal(t, []int{4, 4, 4, 4}, capacities(original))
}

func TestAChangeOfAComplexNumberIsNoticed(t *testing.T) {
	state := []complex128{0}
	require.True(t, Changes(state, func() { state[0] += 1 + 0i }))
	require.True(t, Changes(state, func() { state[0] += 1i }))
	require.False(t, Changes(state, func() {}))
}
