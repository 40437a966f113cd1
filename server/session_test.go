package server

import (
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

func packageOf(command messages.Command, flags byte, id messages.ID, body string) []byte {
	b := append([]byte{byte(command), flags}, id[:]...)
	b = append(b, body...)
	return append(binary.LittleEndian.AppendUint32(nil, uint32(len(b))), b...)
}

// The recordings bad-frames.jsonl and idle-and-bad.jsonl have the other odd bodies.
func TestBodiesThatAreNotRecorded(t *testing.T) {
	p := run(t).peer(t)
	const name = "\x0a\x01s"
	negativeCountOfFiveBytes := p.call(messages.Raw(messages.ReadStreamEventsForward, []byte(name+"\x18\xff\xff\xff\xff\x0f")))
	require.Equal(t, messages.ReadStreamEventsForwardCompleted, negativeCountOfFiveBytes.command)
	p.requireBadRequest(messages.Raw(messages.WriteEvents, []byte(name+"\x1a\x02\x10\x00")), "WriteEvents") // the type of the event is a number

	// In a name that is not UTF-8, the invalid bytes are replaced.
	p.appended("\xff\xfe", core.ExpectNoStream, "b")
	require.Equal(t, "\uFFFD\uFFFD", p.readEvent("\xfe\xff", 0).Event.Event.Stream)
}

// TestFaultsThatCloseTheConnection checks that a BadRequest comes before the end. Only that for a trusted write has the
// id of the request. A real server often loses that frame, so the conformance tests cannot demand it.
func TestFaultsThatCloseTheConnection(t *testing.T) {
	id := messages.ID{7}
	for what, test := range map[string]struct {
		sent []byte
		text string
	}{
		"length 0":             {[]byte{0, 0, 0, 0}, "Invalid TCP frame received. Error: Package size is out of bounds: 0 (max: 67108864).."},
		"length -1":            {[]byte{0xFF, 0xFF, 0xFF, 0xFF}, "Invalid TCP frame received. Error: Package size is out of bounds: -1 (max: 67108864).."},
		"length 64 MiB + 1":    {[]byte{1, 0, 0, 4}, "Invalid TCP frame received. Error: Package size is out of bounds: 67108865 (max: 67108864).."},
		"length 1":             {[]byte{1, 0, 0, 0, 3}, "Received bad network package. Error: "},
		"no credentials":       {packageOf(messages.Ping, 1, id, ""), "Received bad network package. Error: "},
		"login too long":       {packageOf(messages.Ping, 1, id, "\xff"), "Received bad network package. Error: "},
		"password too long":    {packageOf(messages.Ping, 1, id, "\x05admin\xff"), "Received bad network package. Error: "},
		"no password, no body": {packageOf(messages.Authenticate, 1, id, "\x05admin\x00"), "Received bad network package. Error: "},
		"trusted ping":         {packageOf(messages.Ping, 2, id, ""), textTrusted},
		"a ping behind it":     {append([]byte{0, 0, 0, 0}, packageOf(messages.Ping, 0, id, "")...), "Invalid TCP frame received."},
	} {
		p := run(t).peer(t)
		p.write(test.sent)
		said := p.closed()
		require.Len(t, said, 1, what)
		require.Equal(t, messages.BadRequest, said[0].command, what)
		want := messages.ID{}
		if test.text == textTrusted {
			want = id
		}
		require.Equal(t, want, said[0].id, what)
		require.True(t, strings.HasPrefix(string(said[0].body), test.text), "%s: %s", what, said[0].body)
	}
}

// TestASlowReaderIsDisconnected checks that a client that asks for pages and does not read them is disconnected, even
// in the middle of a frame, and that others do not notice.
func TestASlowReaderIsDisconnected(t *testing.T) {
	n := run(t)
	w := n.peer(t)
	for range 4 {
		w.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: []messages.NewEvent{
			{ID: uuid.New(), Type: "t", Data: make([]byte, 512<<10)},
		}})
	}
	p := n.peer(t)
	request := frame(t, p.id(), &messages.StreamRead{Stream: "s", Count: 4})
	// It must not read before it is disconnected, because then it would not be slow.
	asked := 0
	for asked < 1_000_000 {
		if _, err := p.conn.Write(request); err != nil {
			break
		}
		asked++
	}
	require.Less(t, asked, 1_000_000)
	require.Less(t, len(p.closed()), 20)
	w.quiet()
}

// TestMoreThanAShareInOneSegment checks that the session waits for the writer and loses no request.
func TestMoreThanAShareInOneSegment(t *testing.T) {
	const count = maxQuotaRequests + 1000
	p := run(t, memnet.WithBuffer(8<<20)).peer(t)
	var segment []byte
	for i := range int64(count) {
		segment = append(segment, frame(t, p.id(), &messages.Append{Stream: "s", Expected: i - 1, Events: []messages.NewEvent{
			{ID: uuid.New(), Type: "t"},
		}})...)
	}
	p.write(segment)
	for i := range int64(count) {
		var m messages.AppendCompleted
		require.NoError(t, m.Decode(p.next().body))
		require.Equal(t, i, m.Last)
	}
}

// TestFirstFrameDeadline checks that a client that sends an endless frame byte by byte is disconnected, although it
// passes every heartbeat check.
func TestFirstFrameDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		p := n.raw(t)
		started := time.Now()
		p.write([]byte{100, 0, 0, 0})
		for {
			time.Sleep(700 * time.Millisecond) // in virtual time
			if _, err := p.conn.Write([]byte{3}); err != nil {
				break
			}
		}
		require.Empty(t, p.closed())
		require.InDelta(t, firstFrameDeadline.Seconds(), time.Since(started).Seconds(), 1)
	})
}

// TestCloseEndsEverything checks that Close can be called several times, and returns when everything has ended.
// TestMain checks that no goroutine is left.
func TestCloseEndsEverything(t *testing.T) {
	network := memnet.New()
	s, err := Start(Config{Listen: network.Listen, DB: dbDir(t)})
	require.NoError(t, err)
	n := &node{Server: s, network: network}
	var peers []*peer
	for range 10 {
		p := n.peer(t)
		p.subscribe("s")
		p.send(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("a")})
		peers = append(peers, p)
	}
	var closing sync.WaitGroup
	for range 3 {
		closing.Go(func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	closing.Wait()
	for _, p := range peers {
		p.closed()
	}
	_, err = network.Dial(t.Context(), "tcp", s.listener.Addr().String())
	require.Error(t, err)
	require.Empty(t, s.tcp.Connections())
}

func TestStartFails(t *testing.T) {
	_, err := Start(Config{TCP: "nowhere:port:1"})
	require.ErrorContains(t, err, "listen on nowhere:port:1")
}

func TestURL(t *testing.T) {
	for addr, want := range map[string]string{
		"127.0.0.1:1113": "127.0.0.1:1113", "0.0.0.0:7": "127.0.0.1:7", "[::]:7": "127.0.0.1:7", ":7": "127.0.0.1:7",
		"[::1]:7": "[::1]:7", "odd": "odd",
	} {
		require.Equal(t, want, dialable(addr))
	}
	s, err := Start(Config{})
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	host, port, err := net.SplitHostPort(strings.TrimPrefix(s.URL(), "tcp://"))
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1", host)
	require.NotEqual(t, "0", port)
}

// TestAFakeClockAndIDs checks that the functions in Config set the times of events and the ids of the server's own
// events.
func TestAFakeClockAndIDs(t *testing.T) {
	network := memnet.New()
	now := time.Date(2001, 2, 3, 4, 5, 6, 700, time.UTC)
	made := uuid.MustParse("00112233-4455-6677-8899-aabbccddeeff")
	s, err := Start(Config{Listen: network.Listen, Now: func() time.Time { return now }, NewID: func() uuid.UUID { return made }})
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	p := (&node{Server: s, network: network}).peer(t)
	p.appended("s", core.ExpectNoStream, "a")
	p.delete("s", core.ExpectAny, false)
	e := p.readEvent("$$s", -1).Event.Event
	require.Equal(t, made, e.ID)
	require.Equal(t, now, e.CreatedTime())
}

// TestAStoreThatFails checks that a write times out if the store does not know whether it was stored. After that,
// writes are refused and reads go on.
func TestAStoreThatFails(t *testing.T) {
	n, c := runCommitting(t, dbDir(t))
	p, other := n.peer(t), n.peer(t)
	p.appended("before", core.ExpectAny, "x")
	require.NoError(t, n.WaitForProjections(t.Context()))
	full := func(func() error) error { return errors.New("the disk is full") }
	c.lost.Store(true)
	c.commit.Store(&full)
	require.Equal(t, messages.CommitTimeout, p.append("s", core.ExpectAny, "a").Result)
	for range 2 {
		refused := other.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("b")})
		require.Equal(t, messages.BadRequest, refused.command)
		require.Equal(t, textNotStored, string(refused.body))
	}
	require.Equal(t, messages.ReadStreamNoStream, other.forward("s", 0, 9).result)
	require.Equal(t, messages.ReadEventSuccess, n.peer(t).readEvent("before", 0).Result)
}

func TestEveryCommandSurvivesRandomBodies(t *testing.T) {
	n := run(t)
	for seed := range testenv.ByLane[uint32](97, 300) {
		p := n.raw(t)
		body := make([]byte, seed%97)
		for i := range body {
			seed = seed*1664525 + 1013904223
			body[i] = byte(seed >> 24)
		}
		for command := range 256 {
			if _, err := p.conn.Write(packageOf(messages.Command(command), byte(seed)&1, messages.ID{byte(command)}, string(body))); err != nil {
				break
			}
		}
		_ = p.conn.Close()
	}
	n.peer(t).quiet()
}

// TestAMalformedFrameClosesAConnectionThatIsNotRead sends the frame while the server is blocked in writing a reply.
func TestAMalformedFrameClosesAConnectionThatIsNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := run(t, memnet.WithBuffer(1024)).peer(t)
		p.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: []messages.NewEvent{
			{ID: uuid.New(), Type: "t", Data: make([]byte, 4096)},
		}})
		p.send(&messages.StreamRead{Stream: "s", Count: 1})
		synctest.Wait()

		p.write([]byte{0, 0, 0, 0})
		time.Sleep(29 * time.Second) // in virtual time
		_, err := p.conn.Write([]byte{0})
		require.NoError(t, err, "a slow client has time to read its replies")

		time.Sleep(2 * time.Second)
		_, err = p.conn.Write([]byte{0})
		require.Error(t, err, "the server has closed the connection")
	})
}
