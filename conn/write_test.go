package conn_test

import (
	"bytes"
	"encoding/binary"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/messages"
)

// overTCP dials a server that runs play on a real socket. The returned function waits until play has returned.
func overTCP(t *testing.T, play func(nc net.Conn, r *messages.Reader)) (c *conn.Conn, wait func()) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	done := make(chan struct{})
	go func() {
		defer close(done)
		nc, err := l.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		defer func() { _ = nc.Close() }()
		r := messages.NewReader(nc, 64<<10)
		f, err := r.Next()
		if err != nil {
			t.Error(err)
			return
		}
		reply, _ := messages.AppendFrame(nil, f.ID, nil, messages.Raw(messages.ClientIdentified, nil))
		_, _ = nc.Write(reply)
		play(nc, r)
	}()
	const long = 30 * time.Second // so long that nobody overlooks a test that only passes after a timeout
	c, err = conn.Dial(t.Context(), conn.Config{Addr: l.Addr().String(), Name: "test", Timeout: long, HeartbeatInterval: long, HeartbeatTimeout: long})
	require.NoError(t, err)
	t.Cleanup(func() { c.Close(); <-done; _ = l.Close() })
	return c, func() { <-done }
}

// Flush does not wait for a server that does not read. The server gets all frames in order when it reads again.
func TestFlushDoesNotWaitForTheServer(t *testing.T) {
	const frames, size = 2000, 16 << 10 // more than the buffers of two sockets
	read, broken := make(chan struct{}), -1
	c, wait := overTCP(t, func(_ net.Conn, r *messages.Reader) {
		<-read
		_, _ = r.Next()
		for n := range frames {
			f, err := r.Next()
			if err != nil || len(f.Body) != size || binary.BigEndian.Uint64(f.Body) != uint64(n) {
				broken = n
				return
			}
		}
	})
	k := c.NextTicket()
	require.NoError(t, c.Open(k, messages.Raw(messages.SubscribeToStream, nil), nil, make(waiter, 4)))
	for n := range frames {
		body := binary.BigEndian.AppendUint64(nil, uint64(n))
		r := messages.Raw(messages.PersistentSubscriptionAckEvents, append(body, bytes.Repeat([]byte{'x'}, size-8)...))
		if n%7 == 0 {
			require.NoError(t, c.Send(k, r, nil))
			continue
		}
		require.NoError(t, c.Queue(k, r, nil))
		c.Flush()
	}
	sent, _ := c.Bytes()
	require.Less(t, sent, int64(frames*size), "the buffers of the sockets must be too small for all frames")
	close(read)
	wait()
	require.Equal(t, -1, broken, "index of the first wrong or missing frame; the error of the connection is: %v", c.Err())
	c.Close()
}
