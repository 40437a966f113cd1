package faultnet_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// network is a network on which the tests run.
type network interface {
	faultnet.Dialer
	Listen(network, addr string) (net.Listener, error)
}

// onEach runs f with the network in memory, in a bubble, and with TCP.
func onEach(t *testing.T, f func(t *testing.T, n network)) {
	t.Helper()
	t.Run("memory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { f(t, memnet.New()) })
	})
	t.Run("tcp", func(t *testing.T) { f(t, faultnet.TCP{}) })
}

// connect returns the two ends of connection 1. They are closed when the test ends.
func connect(t *testing.T, n network, plan faultnet.Plan) (client *faultnet.Conn, server net.Conn, fn *faultnet.Network) {
	t.Helper()
	fn = faultnet.New(n, plan)
	client, server = dial(t, fn)
	return client, server, fn
}

func dial(t *testing.T, fn *faultnet.Network) (client *faultnet.Conn, server net.Conn) {
	t.Helper()
	l, err := fn.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	nc, err := fn.Dial(t.Context(), "tcp", l.Addr().String())
	require.NoError(t, err)
	server, err = l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = nc.Close()
		_ = server.Close()
	})
	if _, ok := server.(*net.TCPConn); ok { // so that the test cannot hang; synctest finds deadlocks in a bubble
		require.NoError(t, server.SetDeadline(time.Now().Add(time.Minute)))
		require.NoError(t, nc.SetDeadline(time.Now().Add(time.Minute)))
	}
	return nc.(*faultnet.Conn), server
}

// inMemory runs a test that needs exact times.
func inMemory(t *testing.T, plan faultnet.Plan, f func(t *testing.T, client *faultnet.Conn, server *memnet.Conn)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		client, server, fn := connect(t, memnet.New(), plan)
		faultnet.Report(t, fn)
		f(t, client, server.(*memnet.Conn))
	})
}

// frame returns a frame with n bytes after its prefix. Neighbouring bytes differ.
func frame(length int) []byte {
	b := binary.LittleEndian.AppendUint32(nil, uint32(length))
	for i := range length {
		b = append(b, byte(i+length))
	}
	return b
}

// Times for deadlines.
var (
	past  = time.Unix(1, 0)
	never time.Time
)

// stream has three frames of 34, 22 and 9 bytes. They start at 0, 34 and 56, and the last one ends at 65.
var stream = bytes.Join([][]byte{frame(30), frame(18), frame(5)}, nil)

func toServer(frame int, b int64) faultnet.Place {
	return faultnet.Place{Conn: 1, Dir: faultnet.ToServer, Frame: frame, Byte: b}
}

func toClient(frame int, b int64) faultnet.Place {
	return faultnet.Place{Conn: 1, Dir: faultnet.ToClient, Frame: frame, Byte: b}
}

// places maps places to the byte of the stream where they are.
var places = map[faultnet.Place]int{
	{}:                    0,
	{Byte: 1}:             1,
	{Byte: 34}:            34,
	{Byte: 64}:            64,
	{Frame: 1}:            0,
	{Frame: 1, Byte: 3}:   3,
	{Frame: 1, Byte: 4}:   4,
	{Frame: 2}:            34,
	{Frame: 2, Byte: 2}:   36,
	{Frame: 3, Byte: 6}:   62,
	{Frame: 3, Byte: 8}:   64,
	{Frame: 2, Byte: 999}: 55, // the last byte of the frame
}

// at adds the connection and the direction to one of places.
func at(p faultnet.Place, dir faultnet.Direction) faultnet.Place {
	p.Conn, p.Dir = 1, dir
	return p
}

// pieces are the sizes of the writes and reads.
var pieces = []int{1, 3, 7, 40, 1000}

// writePieces writes until there is an error, and returns how many bytes were written.
func writePieces(c net.Conn, b []byte, size int) (n int, err error) {
	for n < len(b) && err == nil {
		var m int
		m, err = c.Write(b[n:min(n+size, len(b))])
		n += m
	}
	return n, err
}

// readPieces reads until there is an error. It returns nil at the end of the stream.
func readPieces(c net.Conn, size int) ([]byte, error) {
	var got []byte
	p := make([]byte, size)
	for {
		n, err := c.Read(p)
		got = append(got, p[:n]...)
		if errors.Is(err, io.EOF) {
			return got, nil
		}
		if err != nil {
			return got, err
		}
	}
}

func write(t *testing.T, c net.Conn, b []byte) {
	t.Helper()
	n, err := c.Write(b)
	require.NoError(t, err)
	require.Equal(t, len(b), n)
}

func read(t *testing.T, c net.Conn, n int) []byte {
	t.Helper()
	b := make([]byte, n)
	_, err := io.ReadFull(c, b)
	require.NoError(t, err)
	return b
}

// requireEnd requires that the stream has ended.
func requireEnd(t *testing.T, c net.Conn) {
	t.Helper()
	n, err := c.Read(make([]byte, 1))
	require.Zero(t, n)
	require.Same(t, io.EOF, err, "readers compare with ==")
}

func requireOpError(t *testing.T, err, target error, op string) {
	t.Helper()
	if sockerr.IsReset(target) {
		require.True(t, sockerr.IsReset(err), err)
	} else {
		require.ErrorIs(t, err, target)
	}
	var oe *net.OpError
	require.ErrorAs(t, err, &oe)
	require.Equal(t, op, oe.Op)
}

// result is the result of a call on another goroutine, and when it returned.
type result struct {
	n   int
	err error
	at  time.Duration
}

func start(f func() (int, error)) <-chan result {
	began := time.Now()
	done := make(chan result, 1) // has room for the result, so that the goroutine ends even if the test does not read it
	go func() {
		n, err := f()
		done <- result{n, err, time.Since(began)}
	}()
	return done
}
