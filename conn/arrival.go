package conn

import (
	"crypto/tls"
	"net"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// earlyReplyInterval is how long the client may receive data without sending any, before it sends an unsolicited
// heartbeat reply to show that it is alive. It is half of a server's default heartbeat timeout.
const earlyReplyInterval = 500 * time.Millisecond

// timedReader reads the socket and records when bytes arrive, so that neither the client nor the server considers the
// connection dead during a long transfer. Only the read loop uses it.
type timedReader struct {
	c *Conn
	// writes is the value of Conn.writes when we last looked. A higher value shows that the client has sent something
	// since. When we queue a heartbeat reply ourselves, we add one in advance, so that its write does not count.
	writes     int64
	quietSince time.Duration // when the client began to receive data without sending any
}

func newTimedReader(c *Conn) *timedReader {
	r := &timedReader{c: c, writes: -1}
	if secure, ok := c.nc.(*tls.Conn); ok {
		if socket, ok := secure.NetConn().(*tlsSocket); ok {
			socket.reader = r
		}
	}
	return r
}

func (r *timedReader) Read(b []byte) (int, error) {
	r.c.readSequence.Add(1)
	n, err := r.c.nc.Read(b)
	r.c.readSequence.Add(1)

	if n > 0 {
		r.c.received.Add(int64(n))
		r.recordArrival()
	}
	return n, err
}

// recordArrival records that the server is alive. Any byte proves that, even if it does not complete a frame.
//
// It also proves to the server that the client is alive. The server sends a heartbeat to a silent client, and closes
// the connection if nothing comes back. On a slow network, that heartbeat waits behind a large frame or many small
// frames, and would arrive too late. So a client that only receives sends a heartbeat reply without being asked. Unlike
// a HeartbeatRequest, a reply adds nothing to what the server has to send.
func (r *timedReader) recordArrival() {
	c := r.c
	now, writes := c.now(), c.writes.Load()
	c.lastRead.Store(int64(now))

	switch {
	case writes > r.writes:
		r.writes = writes
		r.quietSince = now
	case now-r.quietSince >= earlyReplyInterval:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.out.appendPriority(messages.HeartbeatResponse, c.table.id(c.NextTicket()))
		r.writes = writes + 1
		r.quietSince = now
	}
}

// tlsSocket wraps the socket below TLS to report each arrival of encrypted bytes. TLS returns only whole records of up
// to 16 KiB, so on a very slow network the connection would otherwise look dead while a record arrives.
type tlsSocket struct {
	net.Conn
	reader *timedReader // is told about each arrival; nil during the TLS handshake
}

func (s *tlsSocket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if n > 0 && s.reader != nil {
		s.reader.recordArrival()
	}
	return n, err
}
