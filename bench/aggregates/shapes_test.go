package main

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

// line is an element of a state. It has no memory of its own that could be changed.
type line struct {
	Item  string
	Cents int64
	Added time.Time
}

// taggedLine is an element with a slice and a pointer.
type taggedLine struct {
	Item     string
	Tags     []string
	Discount *int64
}

// indexed has each of its lines twice.
type indexed struct {
	lines  []*line
	byItem map[string]*line
}

func (s indexed) set(i int) indexed {
	l := &line{Item: strconv.Itoa(i)}
	return indexed{setAt(s.lines, i, l), setKey(s.byItem, i, l)}
}

func (s indexed) clone() indexed {
	own := indexed{cloneSlice(s.lines, clonePointer), make(map[string]*line, len(s.lines))}
	for _, l := range own.lines {
		own.byItem[l.Item] = l
	}
	return own
}

// shape is a kind of state, with the deep copy that a programmer would write for it.
type shape[S any] struct {
	name  string
	set   func(state S, i int) S // adds the element i, or replaces it
	clone func(S) S
}

// BenchmarkShapes compares the default copies of a state with a Clone by hand, for a command, for a read of a cached
// state, and for a load with one event for each element.
func BenchmarkShapes(b *testing.B) {
	shape[[]line]{
		name:  "slice",
		set:   func(s []line, i int) []line { return setAt(s, i, line{Item: strconv.Itoa(i)}) },
		clone: slices.Clone[[]line],
	}.run(b)

	shape[[]*line]{
		name:  "slice-of-pointers",
		set:   func(s []*line, i int) []*line { return setAt(s, i, &line{Item: strconv.Itoa(i)}) },
		clone: func(s []*line) []*line { return cloneSlice(s, clonePointer) },
	}.run(b)

	shape[[]taggedLine]{
		name: "slice-of-nested",
		set: func(s []taggedLine, i int) []taggedLine {
			return setAt(s, i, taggedLine{strconv.Itoa(i), []string{"new", "sale"}, new(int64(i))})
		},
		clone: func(s []taggedLine) []taggedLine {
			return cloneSlice(s, func(l taggedLine) taggedLine {
				return taggedLine{l.Item, slices.Clone(l.Tags), clonePointer(l.Discount)}
			})
		},
	}.run(b)

	shape[map[string]line]{
		name:  "map",
		set:   func(m map[string]line, i int) map[string]line { return setKey(m, i, line{Cents: 1}) },
		clone: maps.Clone[map[string]line],
	}.run(b)

	shape[map[string]*line]{
		name:  "map-of-pointers",
		set:   func(m map[string]*line, i int) map[string]*line { return setKey(m, i, &line{Cents: 1}) },
		clone: func(m map[string]*line) map[string]*line { return cloneMap(m, clonePointer) },
	}.run(b)

	shape[map[string][]int]{
		name:  "map-of-slices",
		set:   func(m map[string][]int, i int) map[string][]int { return setKey(m, i, []int{i, i, i}) },
		clone: func(m map[string][]int) map[string][]int { return cloneMap(m, slices.Clone) },
	}.run(b)

	shape[indexed]{name: "indexed", set: indexed.set, clone: indexed.clone}.run(b)

	type counts = map[string]int
	shape[map[string]counts]{
		name:  "map-of-maps",
		set:   func(m map[string]counts, i int) map[string]counts { return setKey(m, i, counts{"sold": i}) },
		clone: func(m map[string]counts) map[string]counts { return cloneMap(m, maps.Clone) },
	}.run(b)
}

func (s shape[S]) run(b *testing.B) {
	b.Helper()
	for _, size := range []int{10, 1000, 50_000} {
		b.Run(fmt.Sprintf("%s-%d", s.name, size), func(b *testing.B) {
			b.Run("default", func(b *testing.B) { s.measure(b, size, nil) })
			b.Run("clone", func(b *testing.B) { s.measure(b, size, s.clone) })
		})
	}
}

func (s shape[S]) measure(b *testing.B, size int, clone func(S) S) {
	b.Helper()
	storage := eventsrc.Memory()
	stream := newDeposits(storage)
	_, err := stream.Save(b.Context(), "7", stream.Insert(slices.Repeat([]Deposited{{1}}, size)...))
	require.NoError(b, err)

	var view *eventsrc.View[Deposited, S]
	get := func() error {
		_, err := view.Get(b.Context(), "7")
		return err
	}
	load := func() error {
		view = eventsrc.NewView(newDeposits(storage), eventsrc.ViewConfig[Deposited, S]{
			Evolve: func(state S, e deposited) S { return s.set(state, int(e.Event.Number)%size) },
			Clone:  clone,
			Logger: slog.New(slog.DiscardHandler),
		})
		return get()
	}
	command := func() error {
		_, err := view.Update(b.Context(), "7", depositOne[S])
		return err
	}
	require.NoError(b, load())

	b.Run("load", func(b *testing.B) { loop(b, load) })
	b.Run("get", func(b *testing.B) { loop(b, get) })
	b.Run("command", func(b *testing.B) { loop(b, command) })
}

func setAt[E any](list []E, i int, element E) []E {
	if i == len(list) {
		return append(list, element)
	}
	list[i] = element
	return list
}

func setKey[V any](m map[string]V, i int, value V) map[string]V {
	if m == nil {
		m = make(map[string]V)
	}
	m[strconv.Itoa(i)] = value
	return m
}

func clonePointer[V any](p *V) *V { return new(*p) }

func cloneSlice[E any](list []E, clone func(E) E) []E {
	own := make([]E, len(list))
	for i, element := range list {
		own[i] = clone(element)
	}
	return own
}

func cloneMap[V any](m map[string]V, clone func(V) V) map[string]V {
	own := make(map[string]V, len(m))
	for key, value := range m {
		own[key] = clone(value)
	}
	return own
}
