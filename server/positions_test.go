package server

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// withoutProjections starts a server whose log has only what the test writes. db may be empty.
func withoutProjections(t *testing.T, db string) *node {
	t.Helper()
	network := memnet.New()
	s, err := Start(Config{Listen: network.Listen, DB: db})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return &node{Server: s, network: network}
}

// pagesOfAll reads the log in pages of a size. It returns the events, and where the next page begins after each page's last one.
func (p *peer) pagesOfAll(size int32, backward bool) (events []string, next map[string]store.Position) {
	p.t.Helper()
	next = make(map[string]store.Position)
	m := messages.AllRead{Count: size, Backward: backward}
	if backward {
		m.Commit, m.Prepare = -1, -1
	}
	for {
		page := p.all(m)
		require.Equal(p.t, messages.ReadAllSuccess, page.result, page.text)
		if len(page.events) == 0 {
			return events, next
		}
		last := page.events[len(page.events)-1]
		require.NotContains(p.t, next, last, "the read repeats an event")
		events, next[last] = append(events, page.events...), page.next
		m.Commit, m.Prepare = page.next.Commit, page.next.Prepare
	}
}

func TestPositionsDoNotDependOnScavengedRecords(t *testing.T) {
	for _, db := range []string{"", t.TempDir()} {
		p := withoutProjections(t, db).peer(t)
		remove := func() { p.appended("removed", core.ExpectAny, "a") }
		p.appended("kept", core.ExpectAny, "a")
		remove()
		tx := p.start("t", core.ExpectAny)
		p.addTo(tx, "ab")
		remove()
		p.addTo(tx, "cde")
		p.commit(tx)
		remove()
		p.appended("kept", core.ExpectAny, "b")
		p.appended("kept", core.ExpectAny, "")
		remove()
		p.metadata("removed", `{"$maxCount":1}`)
		before := make(map[bool]map[string]store.Position)
		for _, backward := range []bool{false, true} {
			_, before[backward] = p.pagesOfAll(1, backward)
		}

		p.scavenge("admin", "changeit")
		for backward, want := range before {
			whole, _ := p.pagesOfAll(maxReadCount, backward)
			require.NotContains(t, whole, "2@removed")
			for size := range int32(6) {
				events, next := p.pagesOfAll(size+1, backward)
				require.Equal(t, whole, events)
				for event, position := range next {
					if old, existed := want[event]; existed {
						require.Equal(t, old, position, "after %s, backward: %v", event, backward)
					}
				}
			}
		}
	}
}

// On disk, a large append leaves unused positions before its events.
func TestPositionsBeforeALargeAppend(t *testing.T) {
	n := withoutProjections(t, t.TempDir())
	p := n.peer(t)
	tx := p.start("t", core.ExpectAny)
	p.addTo(tx, "abc")
	p.commit(tx)
	end := n.core.Store.Tip().End
	p.call(&messages.Append{Stream: "large", Expected: core.ExpectAny, Events: manyEvents(10_000)})

	first := p.all(messages.AllRead{Commit: end, Prepare: end, Count: 1})
	require.Equal(t, []string{"0@large"}, first.events, first.text)
	require.Greater(t, first.prepares[0], end)
	var events []string
	for next := (store.Position{Commit: first.prepares[0], Prepare: first.prepares[0]}); len(events) < 3; {
		page := p.all(messages.AllRead{Commit: next.Commit, Prepare: next.Prepare, Count: 1, Backward: true})
		require.Len(t, page.events, 1, page.text)
		events, next = slices.Concat(page.events, events), page.next
	}
	require.Equal(t, []string{"0@t", "1@t", "2@t"}, events)
}
