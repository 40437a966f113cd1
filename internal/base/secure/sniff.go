package secure

import (
	"io"
	"net"
)

// handshakeRecord is the first byte that a TLS client sends. No HTTP request begins with it.
const handshakeRecord = 0x16

// Sniff waits for the first byte of a client and reports whether it starts a TLS handshake, so that one port can serve
// clients with and without TLS. Read from the returned connection, which delivers that byte again.
func Sniff(nc net.Conn) (_ net.Conn, isTLS bool, err error) {
	first := make([]byte, 1)
	if _, err := io.ReadFull(nc, first); err != nil {
		return nil, false, err
	}
	return &sniffedConn{nc, first}, first[0] == handshakeRecord, nil
}

// sniffedConn is a connection that first replays the byte that was consumed to detect TLS.
type sniffedConn struct {
	net.Conn
	unread []byte
}

// Read implements net.Conn.
func (c *sniffedConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}
