package catchup

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// tunnel receives 40 KB a second through a buffer of half a megabyte, as an SSH tunnel on a poor link does.
type tunnel struct {
	net.Conn
	buffer chan []byte
	rest   []byte // of the last piece from buffer
}

func newTunnel(nc net.Conn) *tunnel {
	c := &tunnel{Conn: nc, buffer: make(chan []byte, 512)}
	go c.fill()
	return c
}

func (c *tunnel) fill() {
	defer close(c.buffer)
	for {
		piece := make([]byte, 1<<10)
		n, err := c.Conn.Read(piece)
		if err != nil {
			return
		}
		c.buffer <- piece[:n]
	}
}

func (c *tunnel) Read(b []byte) (int, error) {
	if len(c.rest) == 0 {
		piece, isOpen := <-c.buffer
		if !isOpen {
			return 0, net.ErrClosed
		}
		time.Sleep(time.Duration(len(piece)) * time.Second / 40_000)
		c.rest = piece
	}
	n := copy(b, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// throughTunnel returns a gRPC client of a server that has n events.
func (w *world) throughTunnel(t *testing.T, n int, settings string) *es.Client {
	t.Helper()
	w.write(t, stream, n, 400)
	t.Cleanup(func() { time.Sleep(time.Minute) }) // the client reads what the tunnel still has
	return connect(t, w.grpc()+settings, es.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := w.network.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return newTunnel(nc), nil
	}))
}

// The reply to a probe waits behind the events of the same read for longer than the default timeout. A forward read
// does not need that reply. For the others, docs/reference/settings.md, "Slow links", advises a longer timeout.
func TestALongReadGetsThroughASlowTunnel(t *testing.T) {
	const n = 1500
	for name, tt := range map[string]struct {
		settings, source string
		from             es.Checkpoint
		opts             []es.ReadOption
	}{
		"forward":  {"", stream, es.Start, nil},
		"backward": {"&timeout=30s", stream, es.End, []es.ReadOption{es.Backward()}},
		"filtered": {"&timeout=30s", es.AllStreams, es.Start, []es.ReadOption{es.StreamPrefix(stream)}},
	} {
		inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
			c := w.throughTunnel(t, n, tt.settings)
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			got, err := textsOf(c.ReadStream(ctx, tt.source, tt.from, tt.opts...), func([]string) {})
			require.NoError(t, err, name)
			require.Len(t, got, n, name)
		})
	}
}
