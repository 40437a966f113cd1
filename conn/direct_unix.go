//go:build unix

package conn

import (
	"net"
	"syscall"
)

// direct writes to a socket without blocking, even if the socket's send buffer is full. Only the goroutine that has set
// outbox.busy may use it.
type direct struct {
	socket  syscall.RawConn
	attempt func(fd uintptr) bool // makes one write system call; stored here to avoid allocating a closure per write
	b       []byte                // the data for that system call
	n       int                   // how many bytes attempt has written; negative after an error
}

// newDirect returns a non-blocking writer for nc, or nil if nc is not a plain TCP socket. Writing to the file
// descriptor would bypass the Write method of TLS or of a program's own wrapper.
func newDirect(nc net.Conn) *direct {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nil
	}
	socket, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}

	d := &direct{socket: socket}
	d.attempt = func(fd uintptr) bool {
		d.n, _ = syscall.Write(int(fd), d.b)
		return true // never wait for the socket, even after a partial or failed write; the write loop takes over then
	}
	return d
}

// write writes as much of b as the socket accepts without blocking, and returns the number of bytes written.
func (d *direct) write(b []byte) int {
	d.b = b
	d.n = 0
	_ = d.socket.Write(d.attempt) // fails only on a closed socket, which the background writer will report
	d.b = nil
	return max(d.n, 0)
}
