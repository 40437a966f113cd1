package core

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"
)

// Accept returns the next connection of a listener. When there are no file descriptors or no memory left, or the client
// has closed the connection already, it tries again after a pause. It returns an error only when the listener is closed
// or the server ends.
func (n *Node) Accept(l net.Listener) (net.Conn, error) {
	const first, longest = 5 * time.Millisecond, time.Second
	for pause := first; ; pause = min(2*pause, longest) {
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
		case <-time.After(pause):
		case <-n.Stop:
			return nil, err
		}
	}
}
