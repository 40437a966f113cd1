package server

import (
	"encoding/binary"
	"fmt"
	"os"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

func TestMain(m *testing.M) {
	if kind := os.Getenv(servedVariable); kind != "" {
		if err := serveDir(kind, os.Args[1]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(4) // 1 would look like a kill on Windows
		}
		os.Exit(0)
	}
	// When a test empties the log, a transaction that is just ending can stay in bbolt. See guardedDB in package store.
	goleak.VerifyTestMain(m,
		goleak.IgnoreAnyFunction("go.etcd.io/bbolt.(*DB).removeTx"), goleak.IgnoreAnyFunction("go.etcd.io/bbolt.(*Tx).writeMeta"))
}

// node is a server with its own network.
type node struct {
	*Server
	network *memnet.Network
}

// onDisk is the variable that makes all tests keep their logs on disk.
const onDisk = testenv.Disk

// dbDir returns the directory for the log of a test, "" for a log in memory.
func dbDir(tb testing.TB) string {
	tb.Helper()
	if onDisk.Get() == "" {
		return ""
	}
	return tb.TempDir()
}

// run starts a server that ends with the test.
func run(tb testing.TB, opts ...memnet.Option) *node {
	tb.Helper()
	network := memnet.New(opts...)
	s, err := Start(Config{Listen: network.Listen, DB: dbDir(tb)})
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, s.Close()) })
	return &node{Server: s, network: network}
}

// peer is a client that sends and receives single frames.
type peer struct {
	t      testing.TB
	conn   *memnet.Conn
	reader *messages.Reader
	last   uint64
	early  []answer // frames that were read while the test waited for another one
}

// answer is a frame from the server.
type answer struct {
	command messages.Command
	id      messages.ID
	body    []byte
}

func (n *node) raw(tb testing.TB) *peer {
	tb.Helper()
	conn, err := n.network.Dial(tb.Context(), "tcp", n.listener.Addr().String())
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = conn.Close() })
	return &peer{t: tb, conn: conn.(*memnet.Conn), reader: messages.NewReader(conn, 4096)}
}

// peer returns a client that has identified itself with version 1.
func (n *node) peer(tb testing.TB) *peer {
	tb.Helper()
	p := n.raw(tb)
	p.identify(1)
	return p
}

func (p *peer) identify(version int32) {
	p.t.Helper()
	require.Equal(p.t, messages.ClientIdentified, p.call(messages.Of(messages.IdentifyClient, &pb.IdentifyClient{Version: &version})).command)
}

func (p *peer) id() messages.ID {
	p.last++
	var id messages.ID
	binary.BigEndian.PutUint64(id[8:], p.last)
	return id
}

func frame(tb testing.TB, id messages.ID, r messages.Request, credentials ...string) []byte {
	tb.Helper()
	var block []byte
	if len(credentials) == 2 {
		block = append(block, byte(len(credentials[0])))
		block = append(block, credentials[0]...)
		block = append(block, byte(len(credentials[1])))
		block = append(block, credentials[1]...)
	}
	b, err := messages.AppendFrame(nil, id, block, r)
	require.NoError(tb, err)
	return b
}

func (p *peer) write(b []byte) {
	p.t.Helper()
	_, err := p.conn.Write(b)
	require.NoError(p.t, err)
}

// send sends a request, optionally with a login and a password, and returns its id.
func (p *peer) send(r messages.Request, credentials ...string) messages.ID {
	p.t.Helper()
	id := p.id()
	p.write(frame(p.t, id, r, credentials...))
	return id
}

// next returns the next frame. It replies to heartbeats and does not return them.
func (p *peer) next() answer {
	p.t.Helper()
	if len(p.early) > 0 {
		a := p.early[0]
		p.early = p.early[1:]
		return a
	}
	return p.read()
}

func (p *peer) read() answer {
	p.t.Helper()
	for {
		f, err := p.reader.Next()
		require.NoError(p.t, err)
		if f.Command == messages.HeartbeatRequest {
			p.write(frame(p.t, f.ID, messages.Raw(messages.HeartbeatResponse, nil)))
			continue
		}
		return answer{f.Command, f.ID, append([]byte{}, f.Body...)}
	}
}

// reply returns the next frame with this id.
func (p *peer) reply(id messages.ID) answer {
	p.t.Helper()
	for i, a := range p.early {
		if a.id == id {
			p.early = append(p.early[:i:i], p.early[i+1:]...)
			return a
		}
	}
	for {
		a := p.read()
		if a.id == id {
			return a
		}
		p.early = append(p.early, a)
	}
}

// call sends a request and returns its reply.
func (p *peer) call(r messages.Request, credentials ...string) answer {
	p.t.Helper()
	return p.reply(p.send(r, credentials...))
}

// quiet checks that no more frames come: the next one is the reply to a ping.
func (p *peer) quiet() {
	p.t.Helper()
	require.Empty(p.t, p.early)
	id := p.send(messages.Raw(messages.Ping, nil))
	a := p.read()
	require.Equal(p.t, messages.Pong, a.command, "%s %x", a.command, a.body)
	require.Equal(p.t, id, a.id)
}

// closed checks that the server closes the connection, and returns the frames before.
func (p *peer) closed() []answer {
	p.t.Helper()
	var said []answer
	for {
		f, err := p.reader.Next()
		if err != nil {
			return said
		}
		if f.Command != messages.HeartbeatRequest {
			said = append(said, answer{f.Command, f.ID, append([]byte{}, f.Body...)})
		}
	}
}

func (a answer) into(tb testing.TB, m proto.Message) {
	tb.Helper()
	require.NoError(tb, messages.Reply{Command: a.command, Body: a.body}.Unmarshal(m))
}

// eventID returns an id for a name. The same name has the same id.
func eventID(name string) uuid.UUID { return uuid.NewSHA1(uuid.NameSpaceURL, []byte(name)) }

// events returns one event for each letter.
func events(letters string) []messages.NewEvent {
	var made []messages.NewEvent
	for _, letter := range letters {
		made = append(made, messages.NewEvent{
			ID: eventID(string(letter)), Type: "t", ContentType: 1, MetadataType: 1, Data: []byte(`{"a":1}`), Metadata: []byte{},
		})
	}
	return made
}

func (p *peer) append(stream string, expected int64, letters string) messages.AppendCompleted {
	p.t.Helper()
	a := p.call(&messages.Append{Stream: stream, Expected: expected, Events: events(letters), RequireLeader: true})
	require.Equal(p.t, messages.WriteEventsCompleted, a.command, "%s", a.body)
	var m messages.AppendCompleted
	require.NoError(p.t, m.Decode(a.body))
	return m
}

// appended is append for a write that has to succeed.
func (p *peer) appended(stream string, expected int64, letters string) messages.AppendCompleted {
	p.t.Helper()
	m := p.append(stream, expected, letters)
	require.Equal(p.t, messages.Success, m.Result, m.Message)
	return m
}

// metadata writes the metadata of a stream.
func (p *peer) metadata(stream, json string) messages.AppendCompleted {
	p.t.Helper()
	a := p.call(&messages.Append{Stream: "$$" + stream, Expected: core.ExpectAny, Events: []messages.NewEvent{
		{ID: uuid.New(), Type: core.TypeMetadata, ContentType: 1, Data: []byte(json)},
	}})
	var m messages.AppendCompleted
	require.NoError(p.t, m.Decode(a.body))
	return m
}

func (p *peer) delete(stream string, expected int64, hard bool, credentials ...string) *pb.DeleteStreamCompleted {
	p.t.Helper()
	a := p.call(messages.Of(messages.DeleteStream, &pb.DeleteStream{
		EventStreamId: &stream, ExpectedVersion: &expected, RequireLeader: new(true), HardDelete: &hard,
	}), credentials...)
	require.Equal(p.t, messages.DeleteStreamCompleted, a.command, "%s", a.body)
	var m pb.DeleteStreamCompleted
	a.into(p.t, &m)
	return &m
}

func (p *peer) subscribe(stream string, credentials ...string) (messages.ID, *pb.SubscriptionConfirmation) {
	p.t.Helper()
	id := p.send(messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: &stream, ResolveLinkTos: new(false)}), credentials...)
	a := p.reply(id)
	require.Equal(p.t, messages.SubscriptionConfirmation, a.command, "%s", a.body)
	var m pb.SubscriptionConfirmation
	a.into(p.t, &m)
	return id, &m
}

// event returns the next event of a subscription.
func (p *peer) event(id messages.ID) messages.ResolvedEvent {
	p.t.Helper()
	a := p.reply(id)
	require.Equal(p.t, messages.StreamEventAppeared, a.command, "%s", a.body)
	var e messages.ResolvedEvent
	require.NoError(p.t, messages.DecodeAppeared(a.body, nil, &e))
	return e
}

// page is a page of a stream in a form for tables.
type page struct {
	result     messages.ReadStreamResult
	numbers    []int64
	next, last int64
	end        bool
	text       string
}

func (p *peer) page(m messages.StreamRead, credentials ...string) page {
	p.t.Helper()
	m.RequireLeader = true
	a := p.call(&m, credentials...)
	want := messages.ReadStreamEventsForwardCompleted
	if m.Backward {
		want = messages.ReadStreamEventsBackwardCompleted
	}
	require.Equal(p.t, want, a.command, "%s", a.body)
	var got messages.StreamPage
	require.NoError(p.t, got.Decode(a.body))
	out := page{result: got.Result, next: got.Next, last: got.Last, end: got.EndOfStream, text: got.Error}
	require.NoError(p.t, got.Each(nil, func(e *messages.ResolvedEvent) bool {
		out.numbers = append(out.numbers, e.Event.Number)
		return true
	}))
	return out
}

func (p *peer) forward(stream string, from int64, count int32) page {
	p.t.Helper()
	return p.page(messages.StreamRead{Stream: stream, From: from, Count: count})
}

func (p *peer) backward(stream string, from int64, count int32) page {
	p.t.Helper()
	return p.page(messages.StreamRead{Stream: stream, From: from, Count: count, Backward: true})
}

func (p *peer) readEvent(stream string, number int64) messages.EventReadCompleted {
	p.t.Helper()
	a := p.call(&messages.EventRead{Stream: stream, Number: number, RequireLeader: true})
	require.Equal(p.t, messages.ReadEventCompleted, a.command, "%s", a.body)
	var m messages.EventReadCompleted
	require.NoError(p.t, m.Decode(a.body, nil))
	return m
}

// lastMetadata returns the readable metadata event of a stream.
func (p *peer) lastMetadata(stream string) (number int64, json string) {
	p.t.Helper()
	m := p.readEvent("$$"+stream, -1)
	require.Equal(p.t, messages.ReadEventSuccess, m.Result)
	return m.Event.Event.Number, string(m.Event.Event.Data)
}
