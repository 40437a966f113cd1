package canned

import (
	"encoding/binary"
	"net"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/messages"
)

const (
	readBuffer = 256 << 10
	headerSize = 4 + 18 // prefix, command, flags, correlation id
	commandAt  = 4
	idAt       = 6
)

// Server is a running canned server.
type Server struct {
	replies     *replies
	countEvents bool
	listener    net.Listener
	running     sync.WaitGroup

	mu       sync.Mutex // guards what follows
	conns    map[net.Conn]struct{}
	closed   bool
	received counts // on connections that have ended
}

// counts has the numbers of received requests.
type counts struct {
	requests [256]int64 // by command
	events   int64      // in appends
	acks     int64      // messages of groups that were acknowledged
}

func (c *counts) add(more *counts) {
	for command, n := range more.requests {
		c.requests[command] += n
	}
	c.events += more.events
	c.acks += more.acks
}

// Serve serves the connections of l until Close.
func Serve(l net.Listener, cfg Config) (*Server, error) {
	a, err := newReplies(cfg)
	if err != nil {
		return nil, err
	}
	s := &Server{replies: a, countEvents: cfg.CountEvents, listener: l, conns: make(map[net.Conn]struct{})}
	s.running.Go(s.accept)
	return s, nil
}

// Close ends the server and its connections, and waits for its goroutines.
func (s *Server) Close() error {
	err := s.listener.Close()
	s.mu.Lock()
	s.closed = true
	for c := range s.conns {
		_ = c.Close()
	}
	s.mu.Unlock()
	s.running.Wait()
	return err
}

// Received returns the number of requests with a command, on connections that have ended. After Close these are all
// connections.
func (s *Server) Received(c messages.Command) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received.requests[c]
}

// Appended returns the number of events in appends, on connections that have ended. It is 0 without Config.CountEvents.
func (s *Server) Appended() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received.events
}

// Acked returns the number of acknowledged messages, on connections that have ended. After Close these are all
// connections.
func (s *Server) Acked() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.received.acks
}

func (s *Server) accept() {
	for {
		c, err := s.listener.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.closed {
			_ = c.Close()
		}
		s.conns[c] = struct{}{}
		s.mu.Unlock()
		s.running.Go(func() {
			received := s.serve(c)
			_ = c.Close()
			s.mu.Lock()
			delete(s.conns, c)
			s.received.add(received)
			s.mu.Unlock()
		})
	}
}

// serve replies to the requests of a connection until it ends or sends an invalid frame. It returns the numbers of
// requests.
func (s *Server) serve(conn net.Conn) *counts {
	c := connection{Conn: conn, replies: s.replies}
	in := make([]byte, readBuffer)
	have := 0 // bytes of in
	for {
		n, err := conn.Read(in[have:])
		if err != nil {
			return &c.received
		}
		have += n
		used := 0
		for have-used >= headerSize {
			size := int(binary.LittleEndian.Uint32(in[used:]))
			if size < headerSize-4 || size > messages.MaxFrame {
				return &c.received
			}
			if have-used < 4+size {
				break
			}
			if s.countEvents {
				c.received.events += countEvents(in[used+4 : used+4+size])
			}
			if !c.handle(in[used : used+4+size]) {
				return &c.received
			}
			used += 4 + size
		}
		if !c.flush() {
			return &c.received
		}
		have = copy(in, in[used:have])
		if have == len(in) {
			grown := make([]byte, 2*len(in)) // grow with the received bytes, and not by the length that a frame announces
			copy(grown, in)
			in = grown
		}
	}
}

// countEvents returns the number of events in a frame, if it is an append. It does not decode them.
func countEvents(frame []byte) (events int64) {
	const eventsField = 3
	f, err := messages.ParseFrame(frame)
	if err != nil || f.Command != messages.WriteEvents {
		return 0
	}
	for rest := f.Body; ; {
		field, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			return events
		}
		if field == eventsField {
			events++
		}
		rest = rest[size:]
	}
}

// connection collects the replies to the requests of one read.
type connection struct {
	net.Conn
	replies   *replies
	received  counts
	out       []byte
	buffers   net.Buffers // the parts of a page, for one write
	names     messages.Names
	consumers map[messages.ID]*consumer
	acks      messages.PersistentAck
}

// handle replies to one request. It returns false when the connection must end.
func (c *connection) handle(request []byte) bool {
	a := c.replies
	command := messages.Command(request[commandAt])
	c.received.requests[command]++
	switch small := a.small[command]; {
	case small != nil:
		c.add(small, request)
	case command == messages.ReadStreamEventsForward:
		return c.addPage(request) && c.flushPage()
	case command == messages.Ping:
		f, err := messages.ParseFrame(request[4:])
		if err == nil {
			c.out, err = messages.AppendFrame(c.out, f.ID, nil, messages.Raw(messages.Pong, f.Body))
		}
		return err == nil
	case command == messages.ConnectToPersistentSubscription:
		return c.join(request)
	case command == messages.PersistentSubscriptionAckEvents:
		return c.handleAcks(request)
	case command == messages.UnsubscribeFromStream:
		return c.leave(request)
	default:
		c.add(a.bad, request)
	}
	return true
}

// add adds a reply to out, with the correlation ID of the request.
func (c *connection) add(reply, request []byte) {
	at := len(c.out)
	c.out = append(c.out, reply...)
	copy(c.out[at+idAt:at+headerSize], request[idAt:headerSize])
}

// addPage adds a page to out without its events, and sets buffers to all parts of the page.
func (c *connection) addPage(request []byte) bool {
	var read messages.StreamRead
	f, err := messages.ParseFrame(request[4:])
	if err == nil {
		err = read.Decode(f.Body, &c.names)
	}
	if err != nil {
		return false
	}
	start := len(c.out) // after the small replies before it
	c.out = messages.AppendFrameStart(c.out, messages.ReadStreamEventsForwardCompleted, f.ID, nil)
	head := len(c.out)
	events, out := c.replies.page(c.out, read.From, read.Count)
	c.out = out
	binary.LittleEndian.PutUint32(out[start:], uint32(len(out)-start-4+len(events)))
	c.buffers = append(c.buffers[:0], out[:head], events, out[head:])
	return true
}

func (c *connection) flushPage() bool {
	rest := c.buffers
	_, err := rest.WriteTo(c.Conn)
	c.out = c.out[:0]
	return err == nil
}

// flush writes the replies in out, and then new messages of groups. It returns false when the connection is lost.
func (c *connection) flush() bool {
	if len(c.out) > 0 {
		_, err := c.Write(c.out)
		c.out = c.out[:0]
		if err != nil {
			return false
		}
	}
	for _, m := range c.consumers {
		if !m.push(c.Conn) {
			return false
		}
	}
	return true
}
