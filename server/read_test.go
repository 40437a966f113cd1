package server

import (
	"bytes"
	"encoding/binary"
	"io"
	"math"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

func upTo(first, last int64) (numbers []int64) {
	for n := first; n <= last; n++ {
		numbers = append(numbers, n)
	}
	return numbers
}

// TestReadsAtTheLargestNumbers reads where the arithmetic of real servers overflows in some versions.
func TestReadsAtTheLargestNumbers(t *testing.T) {
	p := run(t).peer(t)
	p.appended("s", core.ExpectNoStream, "abcdefghij")
	end := page{next: 10, last: 9, end: true}
	require.Equal(t, end, p.forward("s", math.MaxInt32, 10))
	require.Equal(t, end, p.forward("s", math.MaxInt64, 1))
	require.Equal(t, page{next: 9, last: 9}, p.backward("s", math.MaxInt64, 5))
	require.Equal(t, page{next: 9, last: 9}, p.backward("s", math.MaxInt64, maxReadCount))
	require.Equal(t, messages.ReadEventNotFound, p.readEvent("s", math.MaxInt64).Result)
}

// large writes six events to the stream s. Four of them fit into a frame.
func (p *peer) large() {
	p.t.Helper()
	data := bytes.Repeat([]byte("x"), 15<<20)
	for range 6 {
		a := p.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: []messages.NewEvent{
			{ID: uuid.New(), Type: "t", Data: data},
		}})
		require.Equal(p.t, messages.WriteEventsCompleted, a.command)
	}
}

// oversize asks for a page that is larger than a frame, and returns its body.
func (p *peer) oversize(m messages.Request, credentials ...string) []byte {
	p.t.Helper()
	id := p.send(m, credentials...)
	head := make([]byte, 22)
	_, err := io.ReadFull(p.conn, head)
	require.NoError(p.t, err)
	length := binary.LittleEndian.Uint32(head)
	require.Greater(p.t, length, uint32(messages.MaxFrame))
	require.Equal(p.t, m.Command()+1, messages.Command(head[4]))
	require.Equal(p.t, id[:], head[6:])
	body := make([]byte, length-18)
	_, err = io.ReadFull(p.conn, body)
	require.NoError(p.t, err)
	return body
}

// TestPageOverAFrame checks that a page that is too large for a frame is sent too, and ends with the first event that
// is too much. Virtual time prevents heartbeats.
func TestPageOverAFrame(t *testing.T) {
	testenv.FullLaneOnly(t) // the next test stays in the fast lane
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		p := n.peer(t)
		p.large()
		require.Len(t, p.forward("s", 0, 4).numbers, 4)
		tests := []struct {
			ask     messages.StreamRead
			numbers []int64
			next    int64
			end     bool
		}{
			{messages.StreamRead{From: 0, Count: 9}, []int64{0, 1, 2, 3, 4}, 5, false},
			{messages.StreamRead{From: 1, Count: 9, ResolveLinks: true}, []int64{1, 2, 3, 4, 5}, 6, true},
			{messages.StreamRead{From: -1, Count: 9, Backward: true}, []int64{5, 4, 3, 2, 1}, 0, false},
		}
		for _, test := range tests {
			test.ask.Stream = "s"
			var got messages.StreamPage
			require.NoError(t, got.Decode(p.oversize(&test.ask)))
			var numbers []int64
			require.NoError(t, got.Each(nil, func(e *messages.ResolvedEvent) bool {
				numbers = append(numbers, e.Event.Number)
				return true
			}))
			require.Equal(t, test.numbers, numbers)
			require.Equal(t, test.next, got.Next)
			require.Equal(t, test.end, got.EndOfStream)
			require.Empty(t, got.Error)
		}
		p.quiet()
	})
}

// The dialects that omit zeros encode each frame a second time.
func TestPageOverAFrameIsSentInEveryDialect(t *testing.T) {
	testenv.FullLaneOnly(t)
	for _, name := range DialectNames() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, err := ParseDialect(name)
				require.NoError(t, err)
				d.NoAnonymous, d.NoIdentify = false, false
				p := speaking(t, d).peer(t)
				p.large()
				p.oversize(&messages.StreamRead{Stream: "s", Count: 9})
				p.oversize(&messages.AllRead{Count: 99}, admin...)
				p.quiet()
			})
		})
	}
}

// The conformance tests check only how these messages begin, because the rest depends on a real server's .NET runtime.
func TestTextsOfInvalidReads(t *testing.T) {
	p := run(t).peer(t)
	require.Equal(t, textNegativeFrom, p.forward("s", -1, 5).text)
	require.Equal(t, textMaxCount, p.forward("s", 0, 0).text)
	require.Equal(t, textMaxCount, p.backward("s", 0, 0).text)
}
