package chaos_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// wire is a network that records the frames about groups at the server's end of each connection, after all faults.
// Virtual time only moves on when every goroutine waits, so each entry has the exact time at which the server sent or
// received the frame. The order of entries is exact for one connection. For two connections in the same instant it is
// unknown.
type wire struct {
	eventstoretest.Network
	frameFilter frameFilter // simulates a broken server; nil for none

	mu        sync.Mutex // guards what follows
	server    string     // the address whose connections are recorded
	begun     time.Time
	names     map[*recordedConn]string
	consumers []*consumer
	byID      map[messages.ID]*consumer
	log       []logEntry
}

// frameFilter returns the frames that replace a frame. Frames to the server are recorded before the filter, and
// frames from the server after it. Only one goroutine calls it at a time.
type frameFilter func(f messages.Frame, raw []byte, fromServer bool) [][]byte

// consumer is a consumer as the server sees it. It has one correlation id.
type consumer struct {
	client       string // the name of the client's connection
	group        string
	window       int
	at           time.Duration // when the client requested it
	confirmed    bool
	endedAt      time.Duration // when the first sign of its end was recorded, or never
	dropped      bool          // the server has ended it
	unsubscribed bool          // the client has ended it
	conn         *recordedConn
	number       int // counted from 1
}

// never is later than all other times.
const never = time.Duration(1<<63 - 1)

func (m *consumer) String() string { return fmt.Sprintf("consumer %d (%s)", m.number, m.client) }

type entryKind uint8

const (
	entryJoin entryKind = iota
	entryEnd
	entryDelivery
	entryResponse
)

// response is an ack, or the action of a nack.
type response string

const (
	acked   response = "ack"
	parks   response = "Park"
	retries response = "Retry"
	skips   response = "Skip"
	stops   response = "Stop"
)

// logEntry is an entry in the log of the wire.
type logEntry struct {
	at       time.Duration
	kind     entryKind
	m        *consumer
	id       uuid.UUID // of the event, or of the link to it
	response response  // an ack or a nack

	// The fields below are for deliveries.
	retries  int
	source   string // the stream and the number of the event that the link points to
	number   int64
	original string // the stream of the link
}

func (s logEntry) String() string {
	switch s.kind {
	case entryJoin:
		return fmt.Sprintf("%v: %v joins %s with a window of %d", s.at, s.m, s.m.group, s.m.window)
	case entryEnd:
		return fmt.Sprintf("%v: %v of %s has ended, dropped by the server: %t", s.at, s.m, s.m.group, s.m.dropped)
	case entryDelivery:
		return fmt.Sprintf("%v: %v gets %s/%d from the stream %s with %d retries, id %.8s", s.at, s.m, s.source, s.number, s.original, s.retries, s.id)
	default:
		return fmt.Sprintf("%v: %v sends %s for %.8s", s.at, s.m, s.response, s.id)
	}
}

func newWire(inner eventstoretest.Network, frameFilter frameFilter) *wire {
	return &wire{Network: inner, frameFilter: frameFilter, begun: time.Now(), names: make(map[*recordedConn]string), byID: make(map[messages.ID]*consumer)}
}

func (w *wire) recordServer(server string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.server = server
}

// Dial implements eventstoretest.Network.
func (w *wire) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := w.Network.Dial(ctx, network, addr)
	w.mu.Lock()
	listen := addr == w.server
	w.mu.Unlock()
	if err != nil || !listen {
		return c, err
	}
	return &recordedConn{Conn: c, wire: w}, nil
}

func (w *wire) filterFrame(f messages.Frame, raw []byte, fromServer bool) [][]byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.frameFilter(f, raw, fromServer)
}

func (w *wire) now() time.Duration { return time.Since(w.begun) }

// current returns the consumer that a client has requested last.
func (w *wire) current(client, group string) *consumer {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range slices.Backward(w.consumers) {
		if m.client == client && m.group == group {
			return m
		}
	}
	return nil
}

func (w *wire) add(s logEntry) {
	s.at = w.now()
	w.log = append(w.log, s)
}

// fromClient records a frame on its way to the server.
func (w *wire) fromClient(c *recordedConn, f messages.Frame) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch f.Command {
	case messages.IdentifyClient:
		var m pb.IdentifyClient
		if proto.Unmarshal(f.Body, &m) == nil {
			w.names[c] = m.GetConnectionName()
		}
	case messages.ConnectToPersistentSubscription:
		var p pb.ConnectToPersistentSubscription
		if proto.Unmarshal(f.Body, &p) != nil {
			return
		}
		m := &consumer{
			client: w.names[c], group: p.GetSubscriptionId(), window: int(p.GetAllowedInFlightMessages()),
			at: w.now(), endedAt: never, conn: c, number: len(w.consumers) + 1,
		}
		w.consumers = append(w.consumers, m)
		w.byID[f.ID] = m
	case messages.UnsubscribeFromStream:
		if m := w.byID[f.ID]; m != nil {
			m.unsubscribed = true
			w.endConsumer(m)
		}
	case messages.PersistentSubscriptionAckEvents:
		var a messages.PersistentAck
		if m := w.byID[f.ID]; m != nil && a.Decode(f.Body, nil) == nil {
			for _, id := range a.IDs {
				w.add(logEntry{kind: entryResponse, m: m, id: id, response: acked})
			}
		}
	case messages.PersistentSubscriptionNakEvents:
		var n messages.PersistentNak
		if m := w.byID[f.ID]; m != nil && n.Decode(f.Body, nil) == nil {
			for _, id := range n.IDs {
				w.add(logEntry{kind: entryResponse, m: m, id: id, response: response(n.Action.String())})
			}
		}
	default:
	}
}

// fromServer records a frame that the server has sent.
func (w *wire) fromServer(f messages.Frame) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.byID[f.ID]
	if m == nil {
		return
	}
	switch f.Command {
	case messages.PersistentSubscriptionConfirmation:
		m.confirmed = true
		w.add(logEntry{kind: entryJoin, m: m})
	case messages.PersistentSubscriptionStreamEventAppeared:
		var e messages.PersistentEvent
		if e.Decode(f.Body, nil) != nil {
			return
		}
		s := logEntry{kind: entryDelivery, m: m, retries: int(e.Retries)}
		about, original := &e.Event.Event, &e.Event.Link
		if !e.Event.HasLink {
			original = about
		}
		if !e.Event.HasEvent {
			about = original
		}
		s.id, s.original, s.source, s.number = original.ID, original.Stream, about.Stream, about.Number
		w.add(s)
	case messages.SubscriptionDropped:
		m.dropped = m.dropped || m.endedAt == never
		w.endConsumer(m)
	default:
	}
}

// endConsumer records that a consumer has ended. The caller holds mu.
func (w *wire) endConsumer(m *consumer) {
	if m == nil || m.endedAt != never {
		return
	}
	m.endedAt = w.now()
	if m.confirmed || !m.dropped { // otherwise the server has refused it
		w.add(logEntry{kind: entryEnd, m: m})
	}
}

func (w *wire) endConn(c *recordedConn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.consumers {
		if m.conn == c {
			w.endConsumer(m)
		}
	}
}

// recordedConn is a connection to the server whose frames are recorded. One goroutine reads and one writes.
type recordedConn struct {
	net.Conn
	wire    *wire
	out, in frameSplitter
	unread  []byte // filtered frames that wait for a Read
}

func (c *recordedConn) Write(b []byte) (int, error) {
	var filtered []byte
	c.out.add(b, func(f messages.Frame, raw []byte) {
		c.wire.fromClient(c, f)
		if c.wire.frameFilter != nil {
			filtered = slices.Concat(filtered, slices.Concat(c.wire.filterFrame(f, raw, false)...))
		}
	})
	if c.wire.frameFilter == nil {
		n, err := c.Conn.Write(b)
		return n, c.failed(err)
	}
	if _, err := c.Conn.Write(filtered); err != nil {
		return 0, c.failed(err)
	}
	return len(b), nil
}

func (c *recordedConn) Read(b []byte) (int, error) {
	for c.wire.frameFilter != nil {
		if len(c.unread) > 0 {
			n := copy(b, c.unread)
			c.unread = c.unread[n:]
			return n, nil
		}
		n, err := c.Conn.Read(b)
		if err != nil {
			return 0, c.failed(err)
		}
		c.in.add(b[:n], func(f messages.Frame, raw []byte) {
			for _, raw := range c.wire.filterFrame(f, raw, true) {
				c.unread = append(c.unread, raw...)
				new(frameSplitter).add(raw, func(f messages.Frame, _ []byte) { c.wire.fromServer(f) })
			}
		})
	}
	n, err := c.Conn.Read(b)
	c.in.add(b[:n], func(f messages.Frame, _ []byte) { c.wire.fromServer(f) })
	return n, c.failed(err)
}

func (c *recordedConn) failed(err error) error {
	if err != nil {
		c.wire.endConn(c)
	}
	return err
}

func (c *recordedConn) Close() error {
	c.wire.endConn(c)
	return c.Conn.Close()
}

// CloseWrite ends the stream to the server, which then closes the connection.
func (c *recordedConn) CloseWrite() error {
	c.wire.endConn(c)
	return c.Conn.(interface{ CloseWrite() error }).CloseWrite()
}

// Reset breaks the connection.
func (c *recordedConn) Reset() {
	c.wire.endConn(c)
	switch inner := c.Conn.(type) {
	case interface{ Reset() }:
		inner.Reset()
		return
	case interface{ SetLinger(sec int) error }:
		_ = inner.SetLinger(0)
	}
	_ = c.Conn.Close()
}

// frameSplitter splits a stream into frames.
type frameSplitter struct{ rest []byte }

func (s *frameSplitter) add(b []byte, each func(f messages.Frame, raw []byte)) {
	const prefix = 4
	s.rest = append(s.rest, b...)
	for len(s.rest) >= prefix {
		n := prefix + int(binary.LittleEndian.Uint32(s.rest))
		if len(s.rest) < n {
			return
		}
		if f, err := messages.ParseFrame(s.rest[prefix:n]); err == nil {
			each(f, s.rest[:n:n])
		}
		s.rest = slices.Clone(s.rest[n:])
	}
}
