package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// allPage is a page of all streams in a form for tables.
type allPage struct {
	result   messages.ReadAllResult
	events   []string // number@stream
	begin    store.Position
	next     store.Position
	text     string
	prepares []int64
}

func decodedAllPage(tb testing.TB, body []byte) allPage {
	tb.Helper()
	var m messages.AllPage
	require.NoError(tb, m.Decode(body))
	out := allPage{
		result: m.Result, text: m.Error,
		begin: store.Position{Commit: m.Commit, Prepare: m.Prepare}, next: store.Position{Commit: m.NextCommit, Prepare: m.NextPrepare},
	}
	require.NoError(tb, m.Each(nil, func(e *messages.ResolvedEvent) bool {
		require.True(tb, e.HasPosition)
		out.events = append(out.events, fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream))
		out.prepares = append(out.prepares, e.Prepare)
		return true
	}))
	return out
}

// ofUsers are the first events of every log.
var ofUsers = []string{"0@$$$user-admin", "0@$$$user-ops", "0@$user-admin", "0@$user-ops", "0@$users", "1@$users"}

// withoutUsers returns the events that the test has written itself.
func withoutUsers(events []string) []string {
	events = slices.DeleteFunc(slices.Clone(events), func(e string) bool { return slices.Contains(ofUsers, e) })
	if len(events) == 0 {
		return nil
	}
	return events
}

// all reads a page as the administrator.
func (p *peer) all(m messages.AllRead) allPage {
	p.t.Helper()
	a := p.call(&m, "admin", "changeit")
	want := messages.ReadAllEventsForwardCompleted
	if m.Backward {
		want = messages.ReadAllEventsBackwardCompleted
	}
	require.Equal(p.t, want, a.command, "%s", a.body)
	return decodedAllPage(p.t, a.body)
}

// tail reads everything after a position.
func (p *peer) tail(from int64) allPage {
	p.t.Helper()
	return p.all(messages.AllRead{Commit: from, Prepare: from, Count: maxReadCount})
}

// TestReadAllToBothEnds pages through the whole log, which begins with the built-in users and which, unlike that of a
// real server, nobody else writes to.
func TestReadAllToBothEnds(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	p.appended("a", core.ExpectAny, "ab")
	p.appended("last", core.ExpectAny, "") // the log ends with a record that is not an event
	want, end := append(slices.Clone(ofUsers), "0@a", "1@a"), n.core.Store.Tip().End
	require.Equal(t, store.Position{Commit: end, Prepare: end}, p.all(messages.AllRead{Commit: -1, Prepare: -1, Count: 1, Backward: true}).begin)
	for count := range int32(len(want) + 1) {
		for _, m := range []messages.AllRead{{Count: count + 1}, {Count: count + 1, Commit: -1, Prepare: -1, Backward: true}} {
			var events []string
			page := p.all(m)
			for ; len(page.events) > 0; page = p.all(m) {
				events = append(events, page.events...)
				m.Commit, m.Prepare = page.next.Commit, page.next.Prepare
			}
			require.Equal(t, page.begin, page.next)
			if m.Backward {
				slices.Reverse(events)
			}
			require.Equal(t, want, events)
		}
	}
}

// The conformance tests cannot know the end of a real server's log, or the rest of its error messages.
func TestReadAllBetweenRecords(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	begin := n.core.Store.Tip().End
	p.appended("s", core.ExpectAny, "abc")
	at, end := p.tail(begin).prepares, n.core.Store.Tip().End
	begins := func(position int64) string { return fmt.Sprintf(textNoRecordBegins, position) }
	ends := func(position int64) string { return fmt.Sprintf(textNoRecordEnds, position) }
	for _, test := range []struct {
		commit, prepare   int64
		forward, backward string // the events, or the error
	}{
		{at[1] - 1, at[1] - 1, begins(at[1] - 1), ends(at[1] - 1)},
		{at[2] + 1, at[2] + 1, "", ends(at[2] + 1)}, // after the last commit, forward does not check the position
		{end, end, "", "2@s 1@s 0@s"},
		{end, 0, "", "1@s 0@s"},
		{end + 1, end + 1, "", fmt.Sprintf(textBeyondTheEnd, end+1, end)},
		{7, 7, begins(7), ""},
		{8, 8, begins(8), ends(8)},
	} {
		for backward, want := range map[bool]string{false: test.forward, true: test.backward} {
			got := p.all(messages.AllRead{Commit: test.commit, Prepare: test.prepare, Count: 10, Backward: backward})
			require.Equal(t, want, got.text+strings.Join(withoutUsers(got.events), " "), "%+v", test)
		}
	}
}

// TestReadAllOverAFrame checks that a page that is too large for a frame is sent too, and ends with the first event
// that is too much. Virtual time prevents heartbeats.
func TestReadAllOverAFrame(t *testing.T) {
	testenv.FullLaneOnly(t) // TestPageOverAFrameIsSentInEveryDialect stays in the fast lane
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		p := n.peer(t)
		begin := n.core.Store.Tip().End
		p.large()
		require.Len(t, p.all(messages.AllRead{Commit: begin, Count: 1}).events, 1)
		up := decodedAllPage(t, p.oversize(&messages.AllRead{Commit: begin, Count: 9}, "admin", "changeit"))
		require.Equal(t, []string{"0@s", "1@s", "2@s", "3@s", "4@s"}, up.events)
		require.Equal(t, []string{"5@s"}, p.all(messages.AllRead{Commit: up.next.Commit, Prepare: up.next.Prepare, Count: 9}).events)
		down := decodedAllPage(t, p.oversize(&messages.AllRead{Commit: -1, Prepare: -1, Count: 9, Backward: true}, "admin", "changeit"))
		require.Equal(t, []string{"5@s", "4@s", "3@s", "2@s", "1@s"}, down.events)
		rest := p.all(messages.AllRead{Commit: down.next.Commit, Prepare: down.next.Prepare, Count: 9, Backward: true})
		require.Equal(t, []string{"0@s"}, withoutUsers(rest.events))
		p.quiet()
	})
}
