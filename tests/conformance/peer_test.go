package conformance_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// testTimeout is the longest time for any operation in a test.
const testTimeout = 30 * time.Second

// A dialer is a server to which a peer can connect.
type dialer interface {
	DirectURL() string
	HTTPURL() string
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
}

var _ dialer = (*eventstoretest.Server)(nil)

// peer is a client that sends and receives single frames. Its goroutine reads all frames and replies to heartbeat
// requests of the server. These are not among the received frames.
type peer struct {
	t    testing.TB
	conn net.Conn
	mute bool          // do not reply to heartbeat requests; they are then received like other frames
	user *url.Userinfo // the credentials of the server's administrator
	last uint64        // the last correlation id, which is a number
	own  uint64        // the first half of the correlation ids, so that they differ between peers
	eventIDs
	bridged bool // a bridge translates the frames to gRPC, and has its own messages for rejections

	mu      sync.Mutex
	arrived []timedFrame
	count   int           // of all received frames
	end     error         // why reading has ended
	endedAt time.Time     // when reading has ended
	changed chan struct{} // closed and replaced by the goroutine when one of the three fields above has changed
	writing sync.Mutex    // held while a frame is written, because the goroutine replies to heartbeats
}

// serverFrame is a frame that the server has sent.
type serverFrame struct {
	command messages.Command
	id      messages.ID
	body    []byte
}

func (a serverFrame) String() string { return fmt.Sprintf("%s %q", a.command, a.body) }

// timedFrame is a frame with its time of arrival and its number on the connection.
type timedFrame struct {
	serverFrame
	at  time.Time
	nth int
}

var errNothing = errors.New("no frame has arrived")

// dialRaw connects directly to the server, and sends nothing.
func dialRaw(tb testing.TB, srv dialer) *peer {
	tb.Helper()
	return dial(tb, srv, false, nil)
}

// dial connects a peer. If begin is not nil, the peer starts to read when begin is closed.
func dial(tb testing.TB, srv dialer, mute bool, begin <-chan struct{}) *peer {
	tb.Helper()
	skipUnknownFrames(tb, srv)
	u, err := url.Parse(srv.DirectURL())
	require.NoError(tb, err)
	ctx, cancel := context.WithTimeout(tb.Context(), testTimeout)
	defer cancel()
	var conn net.Conn
	if u.Scheme == "kurrentdb" {
		conn, err = overgrpc.Bridge(ctx, tb, srv.DirectURL(), srv.Dial)
	} else {
		conn, err = srv.Dial(ctx, "tcp", u.Host)
	}
	require.NoError(tb, err)
	if tcp, ok := conn.(*net.TCPConn); ok && begin != nil {
		require.NoError(tb, tcp.SetReadBuffer(64<<10)) // otherwise the kernel reads too much
	}
	ids := newEventIDs()
	p := &peer{
		t: tb, conn: conn, mute: mute, user: u.User, own: binary.BigEndian.Uint64(ids[:]), eventIDs: ids, changed: make(chan struct{}),
		bridged: u.Scheme == "kurrentdb",
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		if begin != nil {
			select {
			case <-begin:
			case <-tb.Context().Done():
			}
		}
		p.read()
	})
	tb.Cleanup(func() {
		_ = conn.Close()
		reading.Wait()
	})
	return p
}

// dialPeer connects and identifies itself as a client with 64-bit event numbers, if the server supports that.
func dialPeer(tb testing.TB, srv dialer) *peer {
	tb.Helper()
	p := dialRaw(tb, srv)
	p.identify(1)
	return p
}

func (p *peer) identify(version int32) {
	p.t.Helper()
	a := p.call(messages.Of(messages.IdentifyClient, &pb.IdentifyClient{Version: &version, ConnectionName: new("conformance")}))
	unknown := a.command == messages.BadRequest && string(a.body) == "Could not unwrap network package for command 245.\n"
	require.True(p.t, unknown || a.command == messages.ClientIdentified, "%s", a)
}

func (p *peer) read() {
	reader := messages.NewReader(p.conn, 4096)
	for {
		f, err := reader.Next()
		if err == nil && f.Command == messages.HeartbeatRequest && !p.mute {
			b, _ := messages.AppendFrame(nil, f.ID, nil, messages.Raw(messages.HeartbeatResponse, nil))
			_ = p.tryWrite(b) // if this fails, the next read returns the error
			continue
		}
		p.mu.Lock()
		if err != nil {
			p.end, p.endedAt = err, time.Now()
		} else {
			p.count++
			p.arrived = append(p.arrived, timedFrame{serverFrame{f.Command, f.ID, append([]byte{}, f.Body...)}, time.Now(), p.count})
		}
		close(p.changed)
		p.changed = make(chan struct{})
		p.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// take waits for the first frame that fits, and removes it from the received frames. It returns errNothing if none
// arrives in time, and the error of the connection if none can arrive any more.
func (p *peer) take(wait time.Duration, fits func(serverFrame) bool) (serverFrame, error) {
	a, err := p.takeArrival(wait, fits)
	return a.serverFrame, err
}

func (p *peer) takeArrival(wait time.Duration, fits func(serverFrame) bool) (timedFrame, error) {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for {
		p.mu.Lock()
		if i := slices.IndexFunc(p.arrived, func(a timedFrame) bool { return fits(a.serverFrame) }); i >= 0 {
			a := p.arrived[i]
			p.arrived = slices.Delete(p.arrived, i, i+1)
			p.mu.Unlock()
			return a, nil
		}
		changed, end := p.changed, p.end
		p.mu.Unlock()
		if end != nil {
			return timedFrame{}, end
		}
		select {
		case <-changed:
		case <-timer.C:
			return timedFrame{}, errNothing
		}
	}
}

func withID(id messages.ID) func(serverFrame) bool {
	return func(a serverFrame) bool { return a.id == id }
}

// next returns the next frame.
func (p *peer) next() serverFrame {
	p.t.Helper()
	a, err := p.take(testTimeout, func(serverFrame) bool { return true })
	require.NoError(p.t, err)
	return a
}

// reply returns the next frame with this correlation id.
func (p *peer) reply(id messages.ID) serverFrame {
	p.t.Helper()
	a, err := p.take(testTimeout, withID(id))
	require.NoError(p.t, err)
	return a
}

func (p *peer) tryWrite(b []byte) error {
	p.writing.Lock()
	defer p.writing.Unlock()
	if err := p.conn.SetWriteDeadline(time.Now().Add(testTimeout)); err != nil {
		return err
	}
	_, err := p.conn.Write(b)
	return err
}

func (p *peer) write(b []byte) {
	p.t.Helper()
	require.NoError(p.t, p.tryWrite(b))
}

// id returns a new correlation id.
func (p *peer) id() messages.ID {
	p.last++
	var id messages.ID
	binary.BigEndian.PutUint64(id[:], p.own)
	binary.BigEndian.PutUint64(id[8:], p.last)
	return id
}

func (p *peer) frame(id messages.ID, r messages.Request, credentials ...string) []byte {
	p.t.Helper()
	var block []byte
	for _, text := range credentials {
		// AppendCredentials refuses lengths for which servers close the connection, but some tests need them.
		block = append(append(block, byte(len(text))), text...)
	}
	b, err := messages.AppendFrame(nil, id, block, r)
	require.NoError(p.t, err)
	return b
}

// send sends a request, and returns its correlation id. The credentials are a login and a password.
func (p *peer) send(r messages.Request, credentials ...string) messages.ID {
	p.t.Helper()
	id := p.id()
	p.write(p.frame(id, r, credentials...))
	return id
}

// call sends a request and returns the reply.
func (p *peer) call(r messages.Request, credentials ...string) serverFrame {
	p.t.Helper()
	return p.reply(p.send(r, credentials...))
}

// admin returns the credentials of the administrator.
func (p *peer) admin() []string {
	password, _ := p.user.Password()
	return []string{p.user.Username(), password}
}

func ping(body string) messages.Request { return messages.Raw(messages.Ping, []byte(body)) }

// alive checks that the connection still works.
func (p *peer) alive() {
	p.t.Helper()
	a := p.call(ping("alive"))
	require.Equal(p.t, messages.Pong, a.command, "%s", a)
	require.Equal(p.t, "alive", string(a.body))
}

// ended checks that the server closes the connection. It returns the remaining frames. Those of a real server are
// often lost.
func (p *peer) ended() []serverFrame {
	p.t.Helper()
	_, err := p.take(testTimeout, func(serverFrame) bool { return false })
	require.NotErrorIs(p.t, err, errNothing, "the connection is still open")
	require.Error(p.t, err)
	var left []serverFrame
	for _, a := range p.rest() {
		left = append(left, a.serverFrame)
	}
	return left
}

// rest returns the frames that were received and not taken.
func (p *peer) rest() []timedFrame {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.arrived)
}

// refused checks that the frame is a BadRequest for the command, and that the connection still works.
func (p *peer) refused(a serverFrame, command string) {
	p.t.Helper()
	require.Equal(p.t, messages.BadRequest, a.command, "%s", a)
	if !p.bridged {
		require.Contains(p.t, string(a.body), "Could not unwrap network package for command "+command+".\n")
	}
	p.alive()
}

func (a serverFrame) into(tb testing.TB, command messages.Command, m proto.Message) {
	tb.Helper()
	require.Equal(tb, command, a.command, "%s", a)
	require.NoError(tb, messages.Reply{Command: a.command, Body: a.body}.Unmarshal(m))
}

// eventIDs generates event ids from names. The same name gives the same id for the same value of eventIDs. Each test
// needs a new value, because servers remember ids.
type eventIDs uuid.UUID

func newEventIDs() eventIDs { return eventIDs(uuid.New()) }

func (ids eventIDs) of(name string) uuid.UUID { return uuid.NewSHA1(uuid.UUID(ids), []byte(name)) }

// append writes an event for each name, whose data and id come from the name. The name "a/b" gives the id of "a".
func (p *peer) append(stream string, expected int64, names ...string) *pb.WriteEventsCompleted {
	p.t.Helper()
	return p.appendEvents(stream, expected, p.named(names...)...)
}

func (p *peer) appendEvents(stream string, expected int64, events ...messages.NewEvent) *pb.WriteEventsCompleted {
	p.t.Helper()
	a := p.call(&messages.Append{Stream: stream, Expected: expected, Events: events, RequireLeader: true})
	var m pb.WriteEventsCompleted
	a.into(p.t, messages.WriteEventsCompleted, &m)
	return &m
}

func (p *peer) named(names ...string) []messages.NewEvent {
	events := make([]messages.NewEvent, 0, len(names))
	for _, name := range names {
		id, _, _ := strings.Cut(name, "/")
		events = append(events, messages.NewEvent{ID: p.of(id), Type: "t", Data: []byte(name)})
	}
	return events
}

func (p *peer) delete(stream string, expected int64, hard bool) *pb.DeleteStreamCompleted {
	p.t.Helper()
	var m pb.DeleteStreamCompleted
	p.call(deleteOf(stream, expected, hard)).into(p.t, messages.DeleteStreamCompleted, &m)
	return &m
}

func deleteOf(stream string, expected int64, hard bool) messages.Request {
	return messages.Of(messages.DeleteStream, &pb.DeleteStream{
		EventStreamId: &stream, ExpectedVersion: &expected, RequireLeader: new(true), HardDelete: &hard,
	})
}

func (p *peer) subscribe(stream string, credentials ...string) (messages.ID, *pb.SubscriptionConfirmation) {
	p.t.Helper()
	return p.subscribeBy(subscribeTo(stream), credentials...)
}

func (p *peer) subscribeBy(r messages.Request, credentials ...string) (messages.ID, *pb.SubscriptionConfirmation) {
	p.t.Helper()
	id := p.send(r, credentials...)
	var m pb.SubscriptionConfirmation
	p.reply(id).into(p.t, messages.SubscriptionConfirmation, &m)
	return id, &m
}

func subscribeTo(stream string) messages.Request {
	return messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: &stream, ResolveLinkTos: new(false)})
}

// resolving returns the request of subscribeTo with links resolved.
func resolving(stream string) messages.Request {
	return messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: &stream, ResolveLinkTos: new(true)})
}

// event returns the next event of a subscription.
func (p *peer) event(id messages.ID) *pb.ResolvedEvent {
	p.t.Helper()
	var m pb.StreamEventAppeared
	p.reply(id).into(p.t, messages.StreamEventAppeared, &m)
	return m.GetEvent()
}

func (p *peer) readEvent(stream string, number int64) *pb.ReadEventCompleted {
	p.t.Helper()
	var m pb.ReadEventCompleted
	p.call(&messages.EventRead{Stream: stream, Number: number, RequireLeader: true}).into(p.t, messages.ReadEventCompleted, &m)
	return &m
}

// page is a page of a stream that can be compared with require.Equal.
type page struct {
	result     messages.ReadStreamResult
	numbers    []int64
	next, last int64
	end        bool
	text       string
}

func (p *peer) page(backward bool, stream string, from int64, count int32) page {
	p.t.Helper()
	r := &messages.StreamRead{Stream: stream, From: from, Count: count, Backward: backward, RequireLeader: true}
	a := p.call(r)
	want := messages.ReadStreamEventsForwardCompleted
	if backward {
		want = messages.ReadStreamEventsBackwardCompleted
	}
	var m pb.ReadStreamEventsCompleted
	a.into(p.t, want, &m)
	out := page{
		result: m.GetResult(), next: m.GetNextEventNumber(), last: m.GetLastEventNumber(), end: m.GetIsEndOfStream(), text: m.GetError(),
	}
	for _, e := range m.GetEvents() {
		out.numbers = append(out.numbers, e.GetEvent().GetEventNumber())
	}
	return out
}

func (p *peer) forward(stream string, from int64, count int32) page {
	p.t.Helper()
	return p.page(false, stream, from, count)
}

func (p *peer) backward(stream string, from int64, count int32) page {
	p.t.Helper()
	return p.page(true, stream, from, count)
}
