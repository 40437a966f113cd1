package core

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TestReadAllTransaction checks that the events of a transaction are at the position of its commit, and that a page may
// end between them. The log is from a recording of a real server.
func TestReadAllTransaction(t *testing.T) {
	const before, begin, one, two, between, three, tail, commit, after, end = 3796, 3903, 4006, 4118, 4230, 4346, 4458, 4561, 4627, 4745
	m := store.NewMemory(before)
	event := func(stream string, number, commit, prepare, end int64) {
		e := messages.EventRecord{Stream: stream, Number: number}
		size := end - commit // as in the recording
		if commit != prepare {
			size = two - one
		}
		e.Data = make([]byte, size-recordSize(stream, &messages.NewEvent{}))
		require.NoError(t, m.Stage(end, store.Record{Stream: stream, Number: number, Commit: commit, Prepare: prepare, Encoded: e.AppendTo(nil)}))
	}
	pending := func(at, end int64) {
		require.NoError(t, m.Stage(end, store.Record{Kind: store.Pending, Commit: at, Prepare: at}))
	}
	event("before", 0, before, before, begin)
	pending(begin, one)
	pending(one, two)
	pending(two, between)
	event("between", 0, between, between, three)
	pending(three, tail)
	pending(tail, commit)
	require.NoError(t, m.Commit())
	read := func(m2 messages.AllRead) logPage {
		tip := m.Tip()
		r := allReader{
			Reader: Reader{View: View{Store: m, At: tip.Commit, End: tip.End, dialect: new(Rules)}}, left: m2.Count,
			page: messages.AllPage{Commit: m2.Commit, Prepare: m2.Prepare, NextCommit: m2.Commit, NextPrepare: m2.Prepare},
		}
		r.b = r.page.AppendHead(nil)
		require.NoError(t, r.read(&m2))
		return decodedPage(t, r.page.AppendTo(r.b))
	}
	open := read(messages.AllRead{Commit: commit, Prepare: commit, Count: 9, Backward: true})
	require.Equal(t, []string{"0@between", "0@before"}, open.events)
	open = read(messages.AllRead{Commit: tail, Prepare: tail, Count: 9})
	require.Equal(t, store.Position{Commit: tail, Prepare: tail}, open.next)
	require.Empty(t, open.text, "behind the last commit")

	event("tx", 0, commit, one, after)
	event("tx", 1, commit, two, after)
	event("tx", 2, commit, three, after)
	event("after", 0, after, after, end)
	require.NoError(t, m.Commit())
	for _, test := range []struct {
		backward bool
		from     store.Position
		event    string
		next     store.Position
	}{
		{false, store.Position{Commit: begin, Prepare: begin}, "0@between", store.Position{Commit: three}},
		{false, store.Position{Commit: one, Prepare: math.MaxInt64}, "0@between", store.Position{Commit: three}},
		{false, store.Position{Commit: three}, "0@tx", store.Position{Commit: commit, Prepare: two}},
		{false, store.Position{Commit: tail, Prepare: tail}, "0@tx", store.Position{Commit: commit, Prepare: two}},
		{false, store.Position{Commit: commit, Prepare: two}, "1@tx", store.Position{Commit: commit, Prepare: between}},
		{false, store.Position{Commit: commit, Prepare: between}, "2@tx", store.Position{Commit: commit, Prepare: tail}},
		{false, store.Position{Commit: commit, Prepare: one + 1}, "1@tx", store.Position{Commit: commit, Prepare: between}},
		{false, store.Position{Commit: commit, Prepare: tail}, "0@after", store.Position{Commit: end}},
		{false, store.Position{Commit: commit, Prepare: commit}, "0@after", store.Position{Commit: end}},

		{true, store.Position{Commit: end, Prepare: end}, "0@after", store.Position{Commit: after, Prepare: after}},
		{true, store.Position{Commit: end, Prepare: after}, "2@tx", store.Position{Commit: after, Prepare: three}},
		{true, store.Position{Commit: after, Prepare: after}, "2@tx", store.Position{Commit: after, Prepare: three}},
		{true, store.Position{Commit: after, Prepare: tail}, "2@tx", store.Position{Commit: after, Prepare: three}},
		{true, store.Position{Commit: after, Prepare: tail - 1}, "1@tx", store.Position{Commit: after, Prepare: two}},
		{true, store.Position{Commit: after, Prepare: three}, "1@tx", store.Position{Commit: after, Prepare: two}},
		{true, store.Position{Commit: after, Prepare: two}, "0@tx", store.Position{Commit: after, Prepare: one}},
		{true, store.Position{Commit: after, Prepare: one}, "0@between", store.Position{Commit: between, Prepare: between}},
		{true, store.Position{Commit: after}, "0@between", store.Position{Commit: between, Prepare: between}},
		{true, store.Position{Commit: commit, Prepare: commit}, "0@between", store.Position{Commit: between, Prepare: between}},
		{true, store.Position{Commit: between, Prepare: between}, "0@before", store.Position{Commit: before, Prepare: before}},
	} {
		got := read(messages.AllRead{Commit: test.from.Commit, Prepare: test.from.Prepare, Count: 1, Backward: test.backward})
		require.Equal(t, []string{test.event}, got.events, test)
		require.Equal(t, test.next, got.next, test)
	}
	all := []string{"0@before", "0@between", "0@tx", "1@tx", "2@tx", "0@after"}
	require.Equal(t, all, read(messages.AllRead{Commit: before, Count: 9}).events)
	slices.Reverse(all)
	require.Equal(t, all, read(messages.AllRead{Commit: end, Prepare: end, Count: 9, Backward: true}).events)
}

// logPage is a page of all streams in a form for tables.
type logPage struct {
	result messages.ReadAllResult
	events []string // number@stream
	begin  store.Position
	next   store.Position
	text   string
}

func decodedPage(tb testing.TB, body []byte) logPage {
	tb.Helper()
	var m messages.AllPage
	require.NoError(tb, m.Decode(body))
	out := logPage{
		result: m.Result, text: m.Error,
		begin: store.Position{Commit: m.Commit, Prepare: m.Prepare}, next: store.Position{Commit: m.NextCommit, Prepare: m.NextPrepare},
	}
	require.NoError(tb, m.Each(nil, func(e *messages.ResolvedEvent) bool {
		require.True(tb, e.HasPosition)
		out.events = append(out.events, fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream))
		return true
	}))
	return out
}
