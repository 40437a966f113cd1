package guard_test

import (
	"errors"
	"fmt"
	"io"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/guard"
)

func guardOf(t reflect.Type) *guard.Guard { return guard.New(guard.Config{Type: t, Warn: func() {}}) }

// copies returns a function that copies the state that evolve builds at the first event.
func copies[S any](t *testing.T, evolve func() S) func() (S, error) {
	g := guardOf(reflect.TypeFor[S]())
	held, err := g.Apply(guard.Held{}, guard.Event{}, nil, func(_, _ any) any { return evolve() })
	require.NoError(t, err)

	return func() (S, error) {
		own, err := g.Copy(held.State, held.Notes)
		state, _ := own.(S)
		return state, err
	}
}

func copyOf[S any](t *testing.T, evolve func() S) S {
	state, err := copies(t, evolve)()
	require.NoError(t, err)
	return state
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
		count         func()
		format        func(...any) string
		done          chan int
	}
	sentinel := big.NewInt(1)
	defaults := []int{1}
	outside := service{new(sync.Mutex), map[int]int{}}
	counted := 0
	count := func() { counted++ }
	done := make(chan int)
	next := copies(t, func() state {
		wrapped := fmt.Errorf("closed: %w", io.EOF)
		return state{sentinel, big.NewInt(1), wrapped, map[*big.Int]int{sentinel: 1}, defaults, outside, count, fmt.Sprint, done}
	})

	for i := range 3 {
		s, err := next()
		require.NoError(t, err)
		require.True(t, s.sentinel == sentinel && s.byPointer[sentinel] == 1 && errors.Is(s.wrapped, io.EOF) && s.done == done)
		require.Equal(t, []int{1, 1, i, i}, []int{int(s.own.Int64()), s.defaults[0], s.service.calls[0], counted})

		s.own.SetInt64(2)
		s.defaults[0]++
		s.service.calls[0]++
		s.count()
	}
}

func TestWhatCannotBeCopiedIsRefused(t *testing.T) {
	type machine struct{ step func() }
	for want, evolve := range map[string]func() any{
		"func() in guard_test.machine.step": func() any {
			steps := 0
			return &machine{func() { steps++ }}
		},
		"func() string was":              func() any { return map[int][]any{1: {big.NewInt(1).String}} },
		"chan int was":                   func() any { return make(chan int) },
		"unsafe.Pointer in atomic.Point": func() any { return pointerTo(1) },
		"cannot be copied": func() any {
			m := new(sync.Map)
			m.Store(1, 2)
			return m
		},
	} {
		_, err := copies(t, evolve)()
		require.ErrorIs(t, err, eventstore.ErrArgument, want)
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, "set Clone or Immutable")
	}
}

func pointerTo(n int) *atomic.Pointer[int] {
	p := new(atomic.Pointer[int])
	p.Store(&n)
	return p
}

func TestValuesOfOtherPackagesAreEqualToTheirCopies(t *testing.T) {
	type values struct {
		at      time.Time
		address netip.Addr
		t       reflect.Type
		empty   *struct{}
	}
	same := values{time.Now(), netip.MustParseAddr("fe80::1%lan"), reflect.TypeFor[int](), new(struct{})}
	isSame := *copyOf(t, func() *values { return new(same) }) == same // Equal would not compare the pointers
	require.True(t, isSame)

	message := func() *structpb.Struct {
		message, err := structpb.NewStruct(map[string]any{"a": []any{1, "b"}})
		require.NoError(t, err)
		require.Positive(t, proto.Size(message))
		return message
	}
	require.True(t, proto.Equal(message(), copyOf(t, message)))
	require.Len(t, copyOf(t, func() map[float64][]int { return map[float64][]int{math.NaN(): {1}} }), 1)
}

func TestOneMapWithTwoTypesStaysOneMap(t *testing.T) {
	type (
		stock  map[string]int
		orders map[string]int
		state  struct {
			stock  stock
			orders orders
		}
	)
	own := copyOf(t, func() state {
		m := map[string]int{}
		return state{m, m}
	})
	own.stock["pen"]++
	require.Equal(t, orders{"pen": 1}, own.orders)
}

func TestALongListIsCopiedWithOneWarning(t *testing.T) {
	type link struct{ next *link }
	warnings := 0
	g := guard.New(guard.Config{Type: reflect.TypeFor[*link](), Warn: func() { warnings++ }})

	var list *link
	for _, size := range []struct{ more, warnings int }{{1000, 0}, {20_000, 1}, {1, 1}} {
		for range size.more {
			list = &link{list}
		}
		own, err := g.Copy(list, nil)
		require.NoError(t, err)
		require.Equal(t, size.warnings, warnings)

		copied := own.(*link)
		for original := list; original != nil; original = original.next {
			require.True(t, copied != nil && copied != original)
			copied = copied.next
		}
	}
}
