package core

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"
)

// Accept returns the next connection of l. It retries with backoff after errors such as running out of file descriptors
// or memory, or a client that has already disconnected. It fails only if l is closed or the server is stopping.
func (n *Node) Accept(l net.Listener) (net.Conn, error) {
	const first, longest = 5 * time.Millisecond, time.Second
	for backoff := first; ; backoff = min(2*backoff, longest) {
		conn, err := l.Accept()
		if err == nil || errors.Is(err, net.ErrClosed) {
			return conn, err
		}

		select {
		case <-n.Stop:
			return nil, err
		default:
		}

		n.Log.LogAttrs(context.Background(), slog.LevelWarn, "accept failed", slog.Any("err", err))
		select {
		case <-time.After(backoff):
		case <-n.Stop:
			return nil, err
		}
	}
}

// Connection holds the addresses and statistics of a TCP client's connection.
type Connection struct {
	Remote, Local string
	Received      int64 // bytes
	Secure        bool  // the connection uses TLS
}
