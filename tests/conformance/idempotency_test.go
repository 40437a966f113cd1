package conformance_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// A step is a write of the named events to a stream, with its expected outcome. The value 1 of stream stands for a
// second stream.
type step struct {
	stream      int
	expected    int64
	events      string // the same name gives the same id; "a/x" is event a with other data
	outcome     string
	first, last int64
}

// The outcomes of a step.
const (
	stored = "stored"
	known  = "recognized"
	no     = "wrong version"
)

// This test writes events again that the server already has. The cases are those of docs/maintainers/protocol.md, "WriteEvents:
// decision procedure", except the one to which a server never replies.
func TestIdempotency(t *testing.T) {
	srv := serve(t)
	for name, story := range map[string][]step{
		"the same exact version": {
			{0, -1, "a b", stored, 0, 1},
			{0, -1, "a b", known, 0, 1},
			{0, 1, "c d", stored, 2, 3},
			{0, 1, "c d", known, 2, 3},
			{0, -1, "a b", known, 0, 1},
		},
		"Any": {
			{0, -2, "a b", stored, 0, 1},
			{0, -2, "a b", known, 0, 1},
		},
		"StreamExists": {
			{0, -1, "a", stored, 0, 0},
			{0, -4, "b c", stored, 1, 2},
			{0, -4, "b c", known, 1, 2},
		},
		"Any, then NoStream": {
			{0, -2, "a", stored, 0, 0},
			{0, -1, "a", known, 0, 0},
			{0, 5, "a", no, 0, 0},
		},
		"an old and a new event with Any": {
			{0, -2, "a", stored, 0, 0},
			{0, -2, "a b", no, 0, 0},
		},
		"a new and an old event with Any": {
			{0, -2, "a", stored, 0, 0},
			{0, -2, "b a", stored, 1, 2},
		},
		"old events that are not adjacent, with Any": {
			{0, -1, "a b c", stored, 0, 2},
			{0, -2, "a c", known, 0, 2},
		},
		"other ids": {
			{0, -1, "a", stored, 0, 0},
			{0, -1, "b", no, 0, 0},
			{0, -1, "a/x", known, 0, 0},
		},
		"other data": {
			{0, -1, "a b", stored, 0, 1},
			{0, -1, "a/x b/y", known, 0, 1},
			{0, -2, "a/x b/y", known, 0, 1},
		},
		"one id twice in a batch": {
			{0, -2, "x x", stored, 0, 1},
			{0, -2, "x x", known, 0, 0},
		},
		"id from another stream, with Any": {
			{1, -2, "a", stored, 0, 0},
			{0, -2, "a", stored, 0, 0},
			{0, -2, "a", stored, 1, 1}, // the server only remembers the first stream of an id
			{1, -2, "a", known, 0, 0},
		},
		"id from another stream, with an exact version": {
			{1, -1, "a", stored, 0, 0},
			{0, -1, "a", stored, 0, 0},
			{0, -1, "a", known, 0, 0},
		},
		"the current version": {
			{0, -1, "a b", stored, 0, 1},
			{0, 1, "a b", stored, 2, 3}, // the server does not look at the ids
		},
		"less than the whole batch": {
			{0, -1, "a b", stored, 0, 1},
			{0, -1, "a", known, 0, 0},
			{0, -1, "b", no, 0, 0},
			{0, 0, "b", known, 1, 1},
			{0, -2, "b", known, 1, 1},
			{0, -1, "b a", no, 0, 0},
		},
		"more events than the stream has": {
			{0, -1, "a b", stored, 0, 1},
			{0, -1, "a b c", no, 0, 0},
			{0, -1, "a c", no, 0, 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := dialPeer(t, srv)
			streams := [2]string{newStream("idempotent"), newStream("another")}
			last := [2]int64{-1, -1}
			for i, s := range story {
				m := p.append(streams[s.stream], s.expected, strings.Fields(s.events)...)
				switch s.outcome {
				case stored:
					requireWritten(t, m, s.first, s.last)
					last[s.stream] = s.last
				case known:
					requireRecognized(t, m, s.first, s.last)
				case no:
					requireWrongVersion(t, m, last[s.stream])
				}
				require.Equal(t, last[s.stream], p.forward(streams[s.stream], 0, 10).last, "after step %d", i)
			}
		})
	}
	t.Run("another type", func(t *testing.T) {
		p, stream := dialPeer(t, srv), newStream("idempotent")
		requireWritten(t, p.append(stream, -1, "a"), 0, 0)
		requireRecognized(t, p.appendEvents(stream, -1, messages.NewEvent{ID: p.of("a"), Type: "other", Data: []byte("other")}), 0, 0)
		e := p.readEvent(stream, 0).GetEvent().GetEvent()
		require.Equal(t, []string{"t", "a"}, []string{e.GetEventType(), string(e.GetData())})
	})
}

// The server must recognize events that were stored before a soft delete, and the stream must stay deleted.
func TestIdempotencyOfADeletedStream(t *testing.T) {
	srv := serve(t)
	p := dialPeer(t, srv)
	stream := newStream("deleted")
	requireWritten(t, p.append(stream, -1, "a"), 0, 0)
	require.Equal(t, messages.Success, p.delete(stream, 0, false).GetResult())
	requireHidden(t, p.append(stream, -1, "a"), 0, 0)
	requireHidden(t, p.append(stream, -2, "a"), 0, 0)
	requireWrongVersion(t, p.append(stream, -1, "a", "new"), 0)
	require.Equal(t, page{result: messages.ReadStreamNoStream, next: -1, last: 0, end: true}, p.forward(stream, 0, 10))
	// After a hard delete, the server no longer looks at the IDs.
	require.Equal(t, messages.Success, p.delete(stream, -2, true).GetResult())
	requireFailed(t, p.append(stream, -1, "a"), "Stream is deleted.", -1)
}

// Two writes with the same events arrive together. The server cannot decide the second one, and replies
// CommitTimeout. A real server may have committed the first one by then, and then recognizes the second. Version
// 3.9.4 always does.
func TestACopyInFlight(t *testing.T) {
	t.Parallel() // the test mostly waits
	srv := serve(t)
	for _, expected := range []int64{-1, -2} {
		t.Run(fmt.Sprint(expected), func(t *testing.T) {
			t.Parallel()
			p := dialPeer(t, srv)
			for attempt := 0; !p.copyTimesOut(expected); attempt++ {
				if attempt == 50 {
					require.False(t, srv.Embedded(), "the embedded server must handle both writes in one batch")
					return
				}
			}
		})
	}
}

// copyTimesOut sends two equal writes together to a new stream. It reports whether the reply to the second one was
// CommitTimeout.
func (p *peer) copyTimesOut(expected int64) bool {
	p.t.Helper()
	stream := newStream("copy")
	r := &messages.Append{
		Stream: stream, Expected: expected, Events: p.named(uuid.NewString(), uuid.NewString()), RequireLeader: true,
	}
	one, two, other := p.id(), p.id(), p.id()
	began := time.Now()
	p.write(slices.Concat(p.frame(one, r, p.ordered()...), p.frame(two, r, p.ordered()...), p.frame(other, ping(""))))
	var m pb.WriteEventsCompleted
	p.reply(one).into(p.t, messages.WriteEventsCompleted, &m)
	requireWritten(p.t, &m, 0, 1)
	require.Equal(p.t, messages.Pong, p.reply(other).command)
	p.reply(two).into(p.t, messages.WriteEventsCompleted, &m)
	timedOut := m.GetResult() == messages.CommitTimeout
	if timedOut {
		requireFailed(p.t, &m, map[bool]string{false: "Commit phase timeout.", true: "Timeout"}[p.bridged], -1)
		require.Greater(p.t, time.Since(began), 1900*time.Millisecond)
	} else {
		requireRecognized(p.t, &m, 0, 1)
	}
	require.Len(p.t, p.forward(stream, 0, 9).numbers, 2)
	p.call(r).into(p.t, messages.WriteEventsCompleted, &m)
	requireRecognized(p.t, &m, 0, 1)
	return timedOut
}
