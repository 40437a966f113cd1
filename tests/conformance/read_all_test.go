package conformance_test

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Other clients may write to the same log, so there may be other events between those of these tests.

// all reads a page of $all as the administrator.
func (p *peer) all(m messages.AllRead) *pb.ReadAllEventsCompleted {
	p.t.Helper()
	return p.allAs(m, p.admin()...)
}

func (p *peer) allAs(m messages.AllRead, credentials ...string) *pb.ReadAllEventsCompleted {
	p.t.Helper()
	m.RequireLeader = true
	want := messages.ReadAllEventsForwardCompleted
	if m.Backward {
		want = messages.ReadAllEventsBackwardCompleted
	}
	var out pb.ReadAllEventsCompleted
	p.call(&m, credentials...).into(p.t, want, &out)
	if out.GetResult() == messages.ReadAllSuccess {
		require.Nil(p.t, out.Result, "the result must be absent if the read was successful")
		require.Nil(p.t, out.Error)
	} else {
		require.Empty(p.t, out.GetEvents())
		require.Equal(p.t, logPosition{-1, -1}, nextOf(&out))
	}
	return &out
}

// logPosition is a position.
type logPosition struct{ commit, prepare int64 }

func beginOf(m *pb.ReadAllEventsCompleted) logPosition {
	return logPosition{m.GetCommitPosition(), m.GetPreparePosition()}
}

func nextOf(m *pb.ReadAllEventsCompleted) logPosition {
	return logPosition{m.GetNextCommitPosition(), m.GetNextPreparePosition()}
}

// namesOf returns the events of a page that belong to one of the streams, as number@stream. For a resolved link it
// also returns the target.
func namesOf(events []*pb.ResolvedEvent, streams ...string) (names []string) {
	name := func(e *pb.EventRecord) string { return fmt.Sprintf("%d@%s", e.GetEventNumber(), e.GetEventStreamId()) }
	for _, e := range events {
		switch {
		case e.Link != nil && slices.Contains(streams, e.GetLink().GetEventStreamId()) && e.Event == nil:
			names = append(names, "nothing by "+name(e.GetLink()))
		case e.Link != nil && slices.Contains(streams, e.GetLink().GetEventStreamId()):
			names = append(names, name(e.GetEvent())+" by "+name(e.GetLink()))
		case e.Link == nil && slices.Contains(streams, e.GetEvent().GetEventStreamId()):
			names = append(names, name(e.GetEvent()))
		}
	}
	return names
}

// walk reads until it has found n events of the streams.
func (p *peer) walk(m messages.AllRead, n int, streams ...string) (names []string) {
	p.t.Helper()
	for {
		page := p.all(m)
		require.Equal(p.t, messages.ReadAllSuccess, page.GetResult(), "%s", page.GetError())
		require.NotEmpty(p.t, page.GetEvents(), "the log ended after the events %q", names)
		require.LessOrEqual(p.t, len(page.GetEvents()), int(m.Count))
		names = append(names, namesOf(page.GetEvents(), streams...)...)
		if len(names) >= n {
			return names
		}
		next := nextOf(page)
		require.NotEqual(p.t, beginOf(page), next)
		m.Commit, m.Prepare = next.commit, next.prepare
	}
}

// $all must have every event in the order of the commits, including hidden and deleted ones, in both directions and
// for all page sizes. Empty writes must not be in it.
func TestReadAll(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	a, b := newStream("all"), newStream("all")
	first := p.append(a, -1, "a0").GetCommitPosition()
	p.append(a, 0, "a1", "a2")
	p.append(a, 2) // no event
	p.append(b, -1, "b0")
	p.metadata(a, `{"$maxCount":1}`)
	p.delete(a, 2, false)
	p.append(b, 0, "b1")
	p.delete(b, 1, true)
	want := []string{"0@" + a, "1@" + a, "2@" + a, "0@" + b, "0@$$" + a, "1@$$" + a, "1@" + b, "9223372036854775807@" + b}
	streams := []string{a, b, "$$" + a, "$$" + b}
	for _, count := range []int32{1, 2, 3, 5, 4096} {
		require.Equal(t, want, p.walk(messages.AllRead{Commit: first, Prepare: first, Count: count}, len(want), streams...))
		down := p.walk(messages.AllRead{Commit: -1, Prepare: -1, Count: count, Backward: true}, len(want), streams...)
		slices.Reverse(down)
		require.Equal(t, want, down)
	}
	// This client has not said that it supports 64-bit event numbers.
	old := dialRaw(t, srv)
	narrow := old.walk(messages.AllRead{Commit: first, Prepare: first, Count: 100}, len(want), streams...)
	number := messages.DeletedNumber32
	if since(t, "22.6") {
		number = messages.DeletedNumber
	}
	require.Equal(t, fmt.Sprintf("%d@%s", number, b), narrow[len(narrow)-1])
}

// A forward read from the position of an event includes the event, and a backward read does not. Reading from a
// position without a record is an error.
func TestReadAllPositions(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	s := newStream("positions")
	var at []int64
	for i := range 4 {
		at = append(at, p.append(s, int64(i-1), fmt.Sprint(i)).GetCommitPosition())
	}
	name := func(i int) string { return fmt.Sprintf("%d@%s", i, s) }
	for _, test := range []struct {
		commit, prepare   int64
		forward, backward string
	}{
		{at[1], at[1], name(1), name(0)},
		{at[1], at[1] + 1, name(2), name(0)},
		{at[1], math.MaxInt64, name(2), name(0)},
		{at[2], 0, name(2), name(0)}, // backward, without the event that ends here
		{at[2], at[2] - 1, name(2), name(0)},
	} {
		m := messages.AllRead{Commit: test.commit, Prepare: test.prepare, Count: 100}
		require.Equal(t, test.forward, p.walk(m, 1, s)[0], "%+v", m)
		m.Backward = true
		if test.prepare < test.commit && between(p, at[1], at[2]) {
			continue // another client has written the record that ends here
		}
		require.Equal(t, test.backward, p.walk(m, 1, s)[0], "%+v", m)
	}

	page := p.all(messages.AllRead{Commit: at[1], Prepare: at[1], Count: 1})
	require.Equal(t, logPosition{at[1], at[1]}, beginOf(page))
	require.Equal(t, []string{name(1)}, namesOf(page.GetEvents(), s))
	require.Equal(t, at[1], page.GetEvents()[0].GetCommitPosition())
	require.Equal(t, at[1], page.GetEvents()[0].GetPreparePosition())
	require.Greater(t, page.GetNextCommitPosition(), at[1])
	require.LessOrEqual(t, page.GetNextCommitPosition(), at[2])
	require.Zero(t, page.GetNextPreparePosition())
	// A backward read from there skips the event. A read that starts twice at the same position does not.
	after := page.GetNextCommitPosition()
	page = p.all(messages.AllRead{Commit: after, Prepare: after, Count: 1, Backward: true})
	require.Equal(t, []string{name(1)}, namesOf(page.GetEvents(), s))
	require.Equal(t, logPosition{at[1], at[1]}, nextOf(page))
	page = p.all(messages.AllRead{Commit: after, Count: 1, Backward: true})
	require.Empty(t, namesOf(page.GetEvents(), name(1)))

	for _, backward := range []bool{false, true} {
		text := "Log record at actual pos "
		if backward {
			text = "Log record that ends at actual pos "
		}
		for _, m := range []messages.AllRead{{Commit: at[1] + 1, Prepare: at[1] + 1}, {Commit: at[1] + 1, Prepare: at[1]}} {
			m.Count, m.Backward = 1, backward
			page := p.all(m)
			require.Equal(t, messages.ReadAllError, page.GetResult(), "%+v", m)
			require.Equal(t, logPosition{m.Commit, m.Prepare}, beginOf(page))
			const chunk = 256 << 20 // the size of a file in the log of a real server
			require.Contains(t, page.GetError(), fmt.Sprint(text, m.Commit%chunk, " has "), "%+v", m)
		}
		for _, m := range []messages.AllRead{
			{Commit: -1}, {Prepare: -1}, {Commit: -2, Prepare: -2}, {Commit: -1, Prepare: -2}, {Commit: math.MinInt64, Prepare: 5},
		} {
			m.Count, m.Backward = 1, backward
			page := p.all(m)
			require.Equal(t, messages.ReadAllError, page.GetResult(), "%+v", m)
			require.Equal(t, "Invalid position.", page.GetError())
			require.Equal(t, logPosition{m.Commit, m.Prepare}, beginOf(page))
		}
		for _, count := range []int32{0, -1, math.MinInt32} {
			for _, position := range []int64{0, 5, at[1], at[1] + 1, 1 << 62} { // also positions without a record
				page := p.all(messages.AllRead{Commit: position, Prepare: position, Count: count, Backward: backward})
				require.Equal(t, messages.ReadAllSuccess, page.GetResult())
				require.Empty(t, page.GetEvents())
				require.Equal(t, logPosition{position, position}, nextOf(page))
			}
		}
		for _, count := range []int32{4097, math.MaxInt32} {
			// For all users, up to 5.0.
			page := p.allAs(messages.AllRead{Commit: -1, Prepare: -1, Count: count, Backward: backward}, p.ordered()...)
			require.Equal(t, messages.ReadAllError, page.GetResult())
			require.Equal(t, "Read size too big, should be less than 4096 items", page.GetError())
			require.Equal(t, logPosition{-1, -1}, beginOf(page))
		}
		require.Equal(t, messages.ReadAllSuccess, p.all(messages.AllRead{Commit: at[1], Prepare: at[1], Count: 4096, Backward: backward}).GetResult())
	}
	p.readInsideTheFirstRecord()
}

// readInsideTheFirstRecord reads from positions inside the first record of the log. Backward there are no events before
// them. A forward read is an error, unless that part of the log was scavenged. A real server from 22.10 on scavenges
// even a small log, so an earlier test may have caused that.
func (p *peer) readInsideTheFirstRecord() {
	p.t.Helper()
	for _, m := range []messages.AllRead{{}, {Commit: 5, Prepare: 5}, {Commit: 7, Prepare: 1 << 62}} {
		m.Count, m.Backward = 1, true
		page := p.all(m)
		require.Equal(p.t, messages.ReadAllSuccess, page.GetResult())
		require.Empty(p.t, page.GetEvents())
		require.Equal(p.t, beginOf(page), nextOf(page))
	}
	page := p.all(messages.AllRead{Commit: 5, Prepare: 5, Count: 1})
	if page.GetResult() == messages.ReadAllError {
		require.Equal(p.t, messages.ReadAllError, p.all(messages.AllRead{Commit: 8, Prepare: 8, Count: 1, Backward: true}).GetResult())
		return
	}
	scavenges := p.call(&messages.EventRead{Stream: "$scavenges", Number: -1}, p.admin()...)
	require.Equal(p.t, messages.ReadEventSuccess, readEventResult(p.t, scavenges), "only a scavenged log accepts the position")
	require.Equal(p.t, messages.ReadAllSuccess, page.GetResult())
	require.Len(p.t, page.GetEvents(), 1)
	require.Greater(p.t, page.GetEvents()[0].GetCommitPosition(), int64(5), "the read must begin at the next record")
}

// between reports whether another client has written something between two of our events.
func between(p *peer, first, second int64) bool {
	p.t.Helper()
	return p.all(messages.AllRead{Commit: first, Prepare: first, Count: 1}).GetNextCommitPosition() != second
}

// At the end of the log, a page must be empty, and its next position must be the same. After the end this is only
// true for forward reads.
func TestReadAllAtTheEnd(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	last := p.append(newStream("end"), -1, "a").GetCommitPosition()
	page := p.all(messages.AllRead{Commit: -1, Prepare: -1, Count: 5})
	require.Empty(t, page.GetEvents())
	require.Equal(t, beginOf(page), nextOf(page))
	require.Greater(t, page.GetCommitPosition(), last)
	require.Equal(t, page.GetCommitPosition(), page.GetPreparePosition())
	for _, position := range []int64{1 << 62, math.MaxInt64} {
		page = p.all(messages.AllRead{Commit: position, Prepare: position, Count: 5})
		require.Equal(t, messages.ReadAllSuccess, page.GetResult())
		require.Empty(t, page.GetEvents())
		require.Equal(t, logPosition{position, position}, nextOf(page))
		page = p.all(messages.AllRead{Commit: position, Prepare: position, Count: 5, Backward: true})
		require.Equal(t, messages.ReadAllError, page.GetResult())
		require.Regexp(t, fmt.Sprintf(`^Requested position %d is greater than writer checkpoint \d+ when requesting to read previous record from TF\.$`, position), page.GetError())
	}
}

// A write and a transaction without events add records to the log, but no events. A page that reaches the end must
// lead to a position after the last event, and the next page must stay there. The position in the confirmation of a
// subscription includes the commit of the transaction, but not the write. So only after such a transaction no page
// ever reaches the confirmed position.
func TestReadAllBehindTheLastEvent(t *testing.T) {
	ctx := testContext(t)
	p := dialPeer(t, serve(t, eventstoretest.Projections()))
	require.Equal(t, messages.Authenticated, p.authenticate(p.admin()...).command)
	for name, nothing := range map[string]func(s string, last int64) (position int64, confirmed bool){
		"a write": func(s string, last int64) (int64, bool) { return p.append(s, last).GetCommitPosition(), false },
		"a transaction": func(s string, last int64) (int64, bool) {
			m := p.commit(p.start(s, last))
			require.Equal(t, messages.Success, m.GetResult(), "%s", m.GetMessage())
			return m.GetCommitPosition(), true
		},
	} {
		s := "$" + newStream("behind") // the projections write no links for a system stream
		for try := 0; ; try++ {
			last := p.append(s, int64(try)-1, "a").GetCommitPosition()
			position, confirms := nothing(s, int64(try))
			page := p.all(messages.AllRead{Commit: last, Prepare: last, Count: 1})
			next := nextOf(page)
			rest := p.all(messages.AllRead{Commit: next.commit, Prepare: next.prepare, Count: 5})
			_, subscribed := p.subscribe("", p.admin()...)
			confirmed := subscribed.GetLastCommitPosition()
			end := p.all(messages.AllRead{Commit: -1, Prepare: -1, Count: 1}).GetCommitPosition()
			if (len(rest.GetEvents()) > 0 || confirmed > position) && ctx.Err() == nil {
				continue // another client has written meanwhile
			}
			require.Len(t, page.GetEvents(), 1, name)
			require.Greater(t, next.commit, last, name)
			require.LessOrEqual(t, next.commit, position, name)
			require.Empty(t, rest.GetEvents(), name)
			require.Equal(t, next, nextOf(rest), name)
			require.Greater(t, end, position, name)
			if confirms {
				require.Equal(t, position, confirmed, name)
			} else {
				require.Equal(t, last, confirmed, name)
			}
			break
		}
	}
}

func TestReadAllIsDenied(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	for _, backward := range []bool{false, true} {
		require.Equal(t, messages.ReadAllAccessDenied, p.allAs(messages.AllRead{Count: 1, Backward: backward}, "ops", "changeit").GetResult())
		page := p.allAs(messages.AllRead{Commit: 5, Prepare: 7, Count: 1, Backward: backward})
		require.Equal(t, messages.ReadAllAccessDenied, page.GetResult())
		if since(t, "20.10") { // the rejection is the same for all positions
			require.Equal(t, textDenied(t), page.GetError())
			require.Equal(t, logPosition{-1, -1}, beginOf(page))
			require.Equal(t, messages.ReadAllAccessDenied, p.allAs(messages.AllRead{Commit: -2, Count: 1, Backward: backward}).GetResult())
			continue
		}
		require.Nil(t, page.Error)
		require.Equal(t, logPosition{5, 7}, beginOf(page))
		page = p.allAs(messages.AllRead{Commit: -1, Prepare: -1, Count: 1, Backward: backward})
		require.Equal(t, messages.ReadAllAccessDenied, page.GetResult())
		require.Positive(t, page.GetCommitPosition(), "the reply must have the end of the log")
		page = p.allAs(messages.AllRead{Commit: -2, Count: 1, Backward: backward})
		require.Equal(t, "Invalid position.", page.GetError(), "the server must check the position before the rights")
	}
	for _, command := range []messages.Command{messages.ReadAllEventsForward, messages.ReadAllEventsBackward} {
		p.refused(p.call(messages.Raw(command, []byte{0xff, 0xff, 0xff})), command.String())
		if !since(t, "22.6") {
			p.refused(p.call(messages.Raw(command, []byte("\x20\x02"))), command.String()) // an invalid boolean
		}
		// Without fields, the request reads no events from position 0.
		var m pb.ReadAllEventsCompleted
		p.call(messages.Raw(command, nil), p.admin()...).into(t, command+1, &m)
		require.Equal(t, messages.ReadAllSuccess, m.GetResult())
		require.Empty(t, m.GetEvents())
		require.Equal(t, logPosition{}, nextOf(&m))
	}
}

// linkTo writes links with these data.
func (p *peer) linkTo(stream string, data ...string) *pb.WriteEventsCompleted {
	p.t.Helper()
	var events []messages.NewEvent
	for _, target := range data {
		events = append(events, messages.NewEvent{ID: uuid.New(), Type: "$>", Data: []byte(target)})
	}
	m := p.appendEvents(stream, -2, events...)
	require.Equal(p.t, messages.Success, m.GetResult(), "%s", m.GetMessage())
	return m
}

func TestReadAllResolvesLinks(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	target, gone, links := newStream("target"), newStream("gone"), newStream("links")
	first := p.append(target, -1, "a", "b").GetCommitPosition()
	p.append(gone, -1, "x")
	p.delete(gone, 0, true)
	p.linkTo(links, "1@"+target, "7@"+target, "0@"+gone, "nonsense")
	name := func(i int) string { return fmt.Sprintf("%d@%s", i, links) }
	plain := []string{name(0), name(1), name(2), name(3)}
	resolved := []string{"1@" + target + " by " + name(0), "nothing by " + name(1), "nothing by " + name(2), "nothing by " + name(3)}
	if since(t, "5.0") { // data that do not begin with a number are not a link
		resolved[3] = name(3)
	}
	m := messages.AllRead{Commit: first, Prepare: first, Count: 100}
	require.Equal(t, plain, p.walk(m, 4, links))
	m.ResolveLinks = true
	require.Equal(t, resolved, p.walk(m, 4, links))
	// The pages have one event, because links of other tests may point to streams that nobody may read.
	down := p.walk(messages.AllRead{Commit: -1, Prepare: -1, Count: 1, Backward: true, ResolveLinks: true}, 4, links)
	slices.Reverse(down)
	require.Equal(t, resolved, down)
}
