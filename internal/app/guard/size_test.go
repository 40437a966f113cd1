package guard

import (
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func TestSizeOf(t *testing.T) {
	type node struct {
		text string
		next *node
	}
	type service struct {
		mu     sync.Mutex //nolint:unused // it marks the struct as shared
		byName map[string]string
	}
	const size = 100_000
	large := strings.Repeat("x", size)
	cycle, list := &node{text: large}, []any{large, nil}
	cycle.next, list[1] = cycle, list
	var long *node
	for range size {
		long = &node{next: long}
	}
	defer debug.SetMaxStack(debug.SetMaxStack(1 << 20))
	for name, c := range map[string]struct {
		value any
		want  int
	}{
		"bytes":              {make([]byte, size), size},
		"numbers":            {make([]int64, size), 8 * size},
		"a map of pointers":  {map[int]*node{1: {text: large}, 2: {text: large}, 3: nil}, 2 * size},
		"an array in an any": {struct{ v any }{[2]string{large, large}}, 2 * size},
		"a cycle":            {&node{large, cycle}, 2 * size},
		"a cycle of slices":  {[]any{large, list}, 2 * size},
		"a long list":        {long, 24 * size},
		"a message":          {wrapperspb.String(large), size},
		"a time":             {time.Now(), 0},
		"a shared struct":    {&service{byName: map[string]string{"": large}}, 0},
	} {
		bytes, isWhole := SizeOf(c.value)
		require.InDelta(t, c.want, bytes, 1000, name)
		require.Equal(t, name != "a shared struct", isWhole, name)
	}
}
