package sharedpages

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

type pagerFunc func() eventstore.Page

func (f pagerFunc) Read(context.Context, eventstore.Checkpoint) (eventstore.Page, error) {
	return f(), nil
}

func (pagerFunc) Close() {}

func TestKeptPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := NewCache(srv.Client(t), eventstore.AllStreams)
		position := func(n int64) eventstore.Position { return eventstore.Position{Commit: n, Prepare: n} }
		data := make([]byte, maxCacheBytes/8)
		// get reads pages of two events, and returns whether it has needed the server.
		get := func(from int64, size int) (p eventstore.Page, hasRead bool) {
			c.pager = pagerFunc(func() eventstore.Page {
				hasRead = true
				return eventstore.Page{Next: eventstore.AtPosition(position(from + 2)), End: true, Events: []eventstore.ResolvedEvent{
					{All: true, Position: position(from), Event: &eventstore.Event{Data: data[:size]}},
					{All: true, Position: position(from + 1), Event: &eventstore.Event{}},
				}}
			})
			p, err := c.For(All).Read(t.Context(), eventstore.AtPosition(position(from)))
			require.NoError(t, err)
			return p, hasRead
		}
		get(0, 0)
		p, hasRead := get(1, 0)
		require.False(t, hasRead)
		require.False(t, p.End, "the log may have grown")
		require.Len(t, p.Events, 1)
		require.Equal(t, position(1), p.Events[0].Position)

		srv.Cut()
		synctest.Wait()
		_, hasRead = get(1, 0)
		require.True(t, hasRead, "the server may have other events now")

		for i := range int64(9) {
			get(10+2*i, len(data))
			require.LessOrEqual(t, c.bytes, maxCacheBytes)
		}
		require.Len(t, c.pages, 7)
		go c.Run(t.Context())
		time.Sleep(maxIdleTime + maxIdleTime/10 + time.Second)
		c.mu.Lock()
		defer c.mu.Unlock()
		require.Empty(t, c.pages)
		require.Zero(t, c.bytes)
	})
}
