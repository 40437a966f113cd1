package conn

import (
	"crypto/tls"
	"net"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// earlyReplyInterval is how often a client that is only receiving data sends a heartbeat reply, unasked, to show that
// it is alive. It is half of a server's default heartbeat timeout.
const earlyReplyInterval = 500 * time.Millisecond

// timedReader keeps a long download from being mistaken for a dead connection. As it reads the socket, it notes that
// the server is alive, and sends heartbeat replies to show that the client is too. Only the read loop uses it.
type timedReader struct {
	c          *Conn
	writes     int64         // how many socket writes the connection had made when we last looked
	quietSince time.Duration // when we last noticed the client sending anything, measured from Conn.epoch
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

// recordArrival notes that the server is alive. If we have sent nothing for a while, it also sends a heartbeat reply.
func (r *timedReader) recordArrival() {
	c := r.c
	now, writes := c.now(), c.writes.Load() // counts a write in progress too, as the server may have answered it
	c.lastRead.Store(int64(now))

	switch {
	case writes > r.writes:
		r.writes = writes
		r.quietSince = now
	case now-r.quietSince >= earlyReplyInterval:
		// The server hangs up unless we answer its heartbeat in time. On a slow network, that heartbeat can be stuck
		// behind other data, so send the answer without waiting for it.
		c.mu.Lock()
		defer c.mu.Unlock()
		// A heartbeat request would work too, but the server would have to answer it over the same slow network.
		c.out.appendPriority(messages.HeartbeatResponse, c.table.id(c.NextTicket()))
		// Sending this reply will increment c.writes. Count it in advance, or the case above would mistake it for other
		// traffic and put off our next reply.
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
