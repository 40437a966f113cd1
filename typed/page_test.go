package typed_test

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestAPanicInALargePageReachesTheCaller(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	page := make([]eventstore.ResolvedEvent, 300)
	for i := range page {
		page[i].Event = &eventstore.Event{Type: "new", Data: []byte("1")}
	}
	page[290].Event.Type = "old"
	for want, end := range map[any]func(){"a mistake": func() { panic("a mistake") }, nil: runtime.Goexit} {
		r := typed.NewRegistry[int](typed.JSON[int]("new", typed.Formerly("old", func(n int) (int, error) { end(); return n, nil })))
		count, recovered := 0, make(chan any)
		go func() {
			defer func() { recovered <- recover() }()
			for _, err := range typed.EventsOfPage(r, page) {
				assert.NoError(t, err)
				count++
			}
		}()
		require.Equal(t, want, <-recovered)
		require.Equal(t, 290, count)
	}
}
