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

// timedReader keeps a long download from being mistaken for a dead connection. As it reads the socket, it records that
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

// recordArrival records that data has arrived from the server. If we have sent nothing for a while, it also sends a
// heartbeat, so that the server does not drop the connection.
func (r *timedReader) recordArrival() {
	c := r.c
	now, writes := c.now(), c.writes.Load()
	c.lastRead.Store(int64(now))

	switch {
	case writes > r.writes:
		r.writes = writes
		r.quietSince = now
	case now-r.quietSince >= earlyReplyInterval:
		// Send a heartbeat reply without waiting for the server's request. On a slow network, that request can be stuck
		// behind the data that we are downloading, and the server hangs up if our reply is late.
		c.mu.Lock()
		defer c.mu.Unlock()
		// Send it as a reply, which needs no answer. A request would make the server send us even more data.
		c.out.appendPriority(messages.HeartbeatResponse, c.table.id(c.NextTicket()))
		// Mark the heartbeat's own socket write as already seen. Otherwise we would later mistake it for other traffic,
		// and postpone the next heartbeat.
		r.writes = writes + 1
		r.quietSince = now
	}
}

// tlsSocket wraps the socket below TLS to report each arrival of encrypted bytes. TLS returns only whole records of up
// to 16 KiB, so on a very slow network the connection would otherwise look dead while a record arrives.
type tlsSocket struct {
	net.Conn
	reader *timedReader // is notified whenever bytes arrive; it is nil during the TLS handshake
}

func (s *tlsSocket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if n > 0 && s.reader != nil {
		s.reader.recordArrival()
	}
	return n, err
}
