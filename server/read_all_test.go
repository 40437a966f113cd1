package server

import (
	"fmt"
	"math"
	"slices"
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

// TestReadAllPositions checks reads from the ends of the log, and the embedded server's own error texts for positions
// without a record.
func TestReadAllPositions(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	begin := n.core.Store.Tip().End
	p.appended("s", core.ExpectAny, "abc")
	at := p.tail(begin).prepares
	end := n.core.Store.Tip().End
	e0, e1, e2 := "0@s", "1@s", "2@s"
	failed := func(commit, prepare int64, text string) allPage {
		return allPage{
			result: messages.ReadAllError, begin: store.Position{Commit: commit, Prepare: prepare},
			next: store.Position{Commit: -1, Prepare: -1}, text: text,
		}
	}
	beyond := func(position int64) string { return fmt.Sprintf(textBeyondTheEnd, position, end) }
	begins := func(position int64) string { return fmt.Sprintf(textNoRecordBegins, position) }
	ends := func(position int64) string { return fmt.Sprintf(textNoRecordEnds, position) }
	type want struct {
		events []string
		text   string
	}
	for _, test := range []struct {
		commit, prepare   int64
		forward, backward want
	}{
		{0, 0, want{[]string{e0, e1, e2}, ""}, want{}},
		{0, math.MaxInt64, want{[]string{e0, e1, e2}, ""}, want{}},
		{at[0], at[0], want{[]string{e0, e1, e2}, ""}, want{}},
		{at[0], 0, want{[]string{e0, e1, e2}, ""}, want{}},
		{at[1] + 1, at[1] + 1, want{nil, begins(at[1] + 1)}, want{nil, ends(at[1] + 1)}},
		{at[1] + 1, at[1], want{nil, begins(at[1] + 1)}, want{nil, ends(at[1] + 1)}},
		{at[1] - 1, at[1] - 1, want{nil, begins(at[1] - 1)}, want{nil, ends(at[1] - 1)}},
		{at[2], at[2] + 1, want{}, want{[]string{e1, e0}, ""}},
		{at[2] + 1, at[2] + 1, want{}, want{nil, ends(at[2] + 1)}}, // after the last commit, forward does not check the position
		{end, end, want{}, want{[]string{e2, e1, e0}, ""}},
		{end, 0, want{}, want{[]string{e1, e0}, ""}},
		{end + 1, end + 1, want{}, want{nil, beyond(end + 1)}},
		{math.MaxInt64, math.MaxInt64, want{}, want{nil, beyond(math.MaxInt64)}},
		{1, 1, want{nil, begins(1)}, want{}},
		{5, 5, want{nil, begins(5)}, want{}},
		{7, 7, want{nil, begins(7)}, want{}},
		{8, 8, want{nil, begins(8)}, want{nil, ends(8)}},
		{begin - 1, begin - 1, want{nil, begins(begin - 1)}, want{nil, ends(begin - 1)}},
	} {
		for _, backward := range []bool{false, true} {
			want := test.forward
			if backward {
				want = test.backward
			}
			got := p.all(messages.AllRead{Commit: test.commit, Prepare: test.prepare, Count: 10, Backward: backward})
			where := fmt.Sprintf("(%d, %d) backward %t", test.commit, test.prepare, backward)
			if want.text != "" {
				require.Equal(t, failed(test.commit, test.prepare, want.text), got, where)
				continue
			}
			require.Equal(t, messages.ReadAllSuccess, got.result, "%s: %s", where, got.text)
			require.Equal(t, want.events, withoutUsers(got.events), where)
			if len(got.events) == 0 {
				require.Equal(t, got.begin, got.next, where)
			}
		}
	}
	for body, m := range map[string]messages.AllRead{
		"\x08\x00\x10\x00\x20\x00\x28\x00": {Backward: true, Count: 3}, // fields 6 and 7 are missing
		"\x08\x03\x10\x04\x20\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x28\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x30\x02\x3a\x31" + textReadTooBig: {Commit: 3, Prepare: 4, Count: maxReadCount + 1},
	} {
		require.Equal(t, body, string(p.call(&m, "admin", "changeit").body))
	}
}

// TestReadAllOverAFrame checks that a page that is too large for a frame is sent too, and ends with the first event
// that is too much. Virtual time prevents heartbeats.
func TestReadAllOverAFrame(t *testing.T) {
	testenv.FullLaneOnly(t) // TestPageOverAFrame stays in the fast lane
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
