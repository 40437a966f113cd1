package conn

import (
	"crypto/tls"
	"net"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// earlyReplyInterval is how long the client receives data without sending any. It is half of the time that a server waits for
// the reply to a heartbeat by default.
const earlyReplyInterval = 500 * time.Millisecond

// timedReader reads the socket, and keeps both sides from giving up the connection while bytes arrive. Only the read loop
// uses it.
type timedReader struct {
	c          *Conn
	writes     int64         // Conn.writes at quietSince, including that of an early reply that was only queued
	quietSince time.Duration // the last early reply, or the first arrival after the client has sent something else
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
	r.c.readTurns.Add(1)
	n, err := r.c.nc.Read(b)
	r.c.readTurns.Add(1)
	if n > 0 {
		r.c.received.Add(int64(n))
		r.noteArrival()
	}
	return n, err
}

// noteArrival records that the server is alive, which any byte shows, even without a whole frame.
//
// The server sends a heartbeat to a silent client, and closes the connection if nothing comes back. On a slow link, that
// heartbeat waits behind a large frame or many small ones, and would arrive too late. So a client that only receives replies
// early. Unlike a HeartbeatRequest, that adds nothing to what the server has to send.
func (r *timedReader) noteArrival() {
	c := r.c
	now, writes := c.now(), c.writes.Load()
	c.lastRead.Store(int64(now))
	switch {
	case writes > r.writes:
		r.writes, r.quietSince = writes, now
	case now-r.quietSince >= earlyReplyInterval:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.out.appendPriority(messages.HeartbeatResponse, c.table.id(c.NextTicket()))
		r.writes, r.quietSince = writes+1, now
	}
}

// tlsSocket is the socket below TLS. TLS returns only whole records of up to 16 KiB, and on a very slow link the connection
// would look dead while one of them arrives.
type tlsSocket struct {
	net.Conn
	reader *timedReader // nil during the handshake
}

func (s *tlsSocket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if n > 0 && s.reader != nil {
		s.reader.noteArrival()
	}
	return n, err
}
