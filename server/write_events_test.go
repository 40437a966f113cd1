package server

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// rejectionText has the error messages of rejected writes.
var rejectionText = map[messages.OperationResult]string{
	messages.WrongExpectedVersion: "Wrong expected version.",
	messages.StreamDeleted:        "Stream is deleted.",
	messages.AccessDenied:         "Access denied.",
	messages.CommitTimeout:        "Commit phase timeout.",
}

// written returns the reply to a successful write.
func written(first, last, position int64) messages.AppendCompleted {
	return messages.AppendCompleted{First: first, Last: last, HasPosition: true, Prepare: position, Commit: position, HasCurrent: true}
}

// outcome is the reply to a write without its positions.
type outcome struct {
	result      messages.OperationResult
	first, last int64
	current     int64
	stored      bool // the reply has positions
}

func (p *peer) outcome(stream string, expected int64, letters string) outcome {
	p.t.Helper()
	m := p.append(stream, expected, letters)
	require.True(p.t, m.HasPosition)
	require.True(p.t, m.HasCurrent)
	if m.Result != messages.Success { // a failure has constants in these fields
		require.Equal(p.t, messages.FailedNumber, m.First)
		require.Equal(p.t, messages.FailedNumber, m.Last)
		require.Equal(p.t, messages.FailedNumber, m.Prepare)
		require.Zero(p.t, m.Commit)
		require.Equal(p.t, rejectionText[m.Result], m.Message)
		return outcome{result: m.Result, current: m.CurrentVersion}
	}
	require.Equal(p.t, m.Prepare, m.Commit)
	require.Empty(p.t, m.Message)
	require.Zero(p.t, m.CurrentVersion)
	if m.Commit < 0 {
		require.EqualValues(p.t, -1, m.Commit)
	}
	return outcome{first: m.First, last: m.Last, stored: m.Commit >= 0}
}

func stored(first, last int64) outcome { return outcome{first: first, last: last, stored: true} }
func again(first, last int64) outcome  { return outcome{first: first, last: last} }
func wrong(current int64) outcome {
	return outcome{result: messages.WrongExpectedVersion, current: current}
}

// A real server never replies to this write.
func TestKnownIDsInDescendingOrder(t *testing.T) {
	p := run(t).peer(t)
	p.appended("s", core.ExpectAny, "abd")
	require.Equal(t, wrong(2), p.outcome("s", core.ExpectAny, "da"))
	require.EqualValues(t, 2, p.forward("s", 0, 9).last)
}

// TestForgottenIDs checks that a repeated write with any expected version is recognised only while its ids are
// remembered, and one with an exact version always.
func TestForgottenIDs(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	p.appended("s", core.ExpectNoStream, "a")
	long := strings.Repeat("x", 1<<20) // one id needs 2 MiB
	for i := range 5 {
		p.appended(long, core.ExpectAny, string(rune('c'+i)))
	}
	require.Equal(t, again(0, 0), p.outcome("s", core.ExpectNoStream, "a"))
	require.Equal(t, stored(1, 1), p.outcome("s", core.ExpectAny, "a"))
}

func TestPositionsGrowByTheRecord(t *testing.T) {
	n := run(t)
	p, start := n.peer(t), n.core.Store.Tip().End
	// The sizes are recorded: 112 bytes for a stream name of 14 characters, a type of 1 and 7 bytes of data.
	first := p.appended("w-any-fa9e9fc5", core.ExpectAny, "a")
	require.Equal(t, start, first.Commit)
	second := p.appended("w-no-430c3bab", core.ExpectNoStream, "bcd")
	require.Equal(t, start+112+2*111, second.Commit, "of the last event of the batch")
	empty := p.appended("w-empty-68dc8459", core.ExpectAny, "")
	require.Equal(t, second.Commit+111, empty.Commit)
	next := p.appended("w-empty-68dc8459", core.ExpectAny, "")
	require.Equal(t, empty.Commit+106, next.Commit)
	long := p.appended("W-"+strings.Repeat("n", 306), core.ExpectAny, "a").Commit
	require.EqualValues(t, 407, p.appended("next", core.ExpectAny, "").Commit-long)
}

// A real server reads its clock for each event.
func TestTheEventsOfAWriteHaveOneTimestamp(t *testing.T) {
	p := run(t).peer(t)
	p.appended("s", core.ExpectNoStream, "abc")
	require.Equal(t, p.readEvent("s", 0).Event.Event.Created, p.readEvent("s", 2).Event.Event.Created)
}

// The name $$ is a metadata stream without a stream. Writing to it makes a real server exit.
func TestTheMetastreamOfNoStream(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	a := p.call(&messages.Append{Stream: "$$", Expected: core.ExpectAny, Events: events("a")})
	require.Equal(t, messages.BadRequest, a.command)
	require.Equal(t, "Could not unwrap network package for command WriteEvents.\n", string(a.body))
	for _, hard := range []bool{false, true} {
		require.Equal(t, messages.AccessDenied, p.delete("$$", core.ExpectAny, hard, admin...).GetResult())
	}
	require.Equal(t, public, n.who("$$", access.Read))
	require.Equal(t, public, n.who("$$", access.Write))
	require.Empty(t, n.who("$$", access.Delete))

	p.link("link", "0@$$")
	var m messages.EventReadCompleted
	require.NoError(t, m.Decode(p.call(&messages.EventRead{Stream: "link", ResolveLinks: true}).body, nil))
	require.True(t, m.Event.HasLink)
	require.False(t, m.Event.HasEvent)
}

// TestTheSameWriteTwiceInOneSegment checks that the second write is not decided before the first is committed. It times
// out at the first check after 2 seconds; the server checks every second.
func TestTheSameWriteTwiceInOneSegment(t *testing.T) {
	for at, want := range map[time.Duration]time.Duration{
		0: 2 * time.Second, time.Millisecond: 3 * time.Second, 900 * time.Millisecond: 3 * time.Second, time.Second: 3 * time.Second,
	} {
		for _, expected := range []int64{core.ExpectNoStream, core.ExpectAny} {
			synctest.Test(t, func(t *testing.T) {
				n := run(t)
				startedAt := time.Now()
				p := n.peer(t)
				time.Sleep(at)
				request := &messages.Append{Stream: "s", Expected: expected, Events: events("a")}
				first, second, third := p.id(), p.id(), p.id()
				p.write(slices.Concat(frame(t, first, request), frame(t, second, request), frame(t, third, messages.Raw(messages.Ping, nil))))
				var m messages.AppendCompleted
				require.NoError(t, m.Decode(p.reply(first).body))
				require.Equal(t, written(0, 0, m.Commit), m)
				require.Equal(t, messages.Pong, p.reply(third).command)
				require.Equal(t, at, time.Since(startedAt))
				require.NoError(t, m.Decode(p.reply(second).body))
				require.Equal(t, core.RejectedWrite(messages.CommitTimeout, -1), m)
				require.Equal(t, want, time.Since(startedAt), "sent after %s", at)
				require.Equal(t, written(0, 0, -1), p.append("s", expected, "a"))
			})
		}
	}
}

func TestEachWaitingWriteTimesOutAtItsOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, startedAt := run(t).peer(t), time.Now()
		var copies []messages.ID
		for _, stream := range []string{"a", "b"} {
			request, second := &messages.Append{Stream: stream, Expected: core.ExpectAny, Events: events(stream)}, p.id()
			p.write(slices.Concat(frame(t, p.id(), request), frame(t, second, request)))
			copies = append(copies, second)
			time.Sleep(time.Second)
		}
		for i, want := range []time.Duration{2 * time.Second, 3 * time.Second} {
			require.Equal(t, messages.CommitTimeout, p.result(copies[i]))
			require.Equal(t, want, time.Since(startedAt))
		}
	})
}

// TestWhatTimesOutIsForgottenWithItsConnection checks that the end of the connection does no harm to a request that
// waits for its timeout.
func TestWhatTimesOutIsForgottenWithItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		p, other := n.peer(t), n.peer(t)
		request := &messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("a")}
		first, second := p.id(), p.id()
		p.write(slices.Concat(frame(t, first, request), frame(t, second, request)))
		p.reply(first)
		require.NoError(t, p.conn.Close())
		time.Sleep(4 * time.Second)
		other.appended("s", 0, "b")
		p = n.peer(t)
		p.write(slices.Concat(frame(t, first, request), frame(t, second, request))) // the ids of both are known now
		p.reply(first)
		p.reply(second)
		startedAt := time.Now()
		require.NoError(t, n.Close())
		require.Zero(t, time.Since(startedAt))
	})
}
