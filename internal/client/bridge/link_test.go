package bridge

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
)

func http2Frame(frameType byte, stream uint32, payload ...byte) []byte {
	header := binary.BigEndian.AppendUint32(nil, uint32(len(payload))<<8|uint32(frameType))
	return append(binary.BigEndian.AppendUint32(append(header, 0), stream), payload...)
}

// recordedConn reads from a reader, and keeps what is written.
type recordedConn struct {
	net.Conn
	from    io.Reader
	written bytes.Buffer
}

func (c *recordedConn) Read(b []byte) (int, error)  { return c.from.Read(b) }
func (c *recordedConn) Write(b []byte) (int, error) { return c.written.Write(b) }

func TestNoWindowUpdateFollowsAReset(t *testing.T) {
	t.Parallel()
	update := func(stream uint32) []byte { return http2Frame(frameWindowUpdate, stream, 0, 0, 1, 0) }
	reset, data := http2Frame(frameReset, 3, 0, 0, 0, 8), http2Frame(0, 5, update(3)...)
	nc := new(recordedConn)
	l := newLink(new(Bridge), nc)
	for _, b := range [][]byte{[]byte(preface), update(3), reset, update(3), data[:4], data[4:9], data[9:], slices.Concat(update(0), update(3), update(5))} {
		n, err := l.Write(b)
		require.NoError(t, err)
		require.Equal(t, len(b), n)
	}
	require.Equal(t, slices.Concat([]byte(preface), update(3), reset, data, update(0), update(5)), nc.written.Bytes())

	for stream := range uint32(10 * maxResets) {
		_, _ = l.Write(http2Frame(frameReset, stream, 0, 0, 0, 8))
	}
	require.LessOrEqual(t, len(l.reset)+len(l.resetEarly), 2*maxResets)
}

func TestWhichFramesWaitForTheNextWrite(t *testing.T) {
	t.Parallel()
	headers := http2Frame(frameHeaders, 1, 0x83)
	request := http2Frame(frameData, 1, 0, 0, 0, 0, 0)
	update := http2Frame(frameWindowUpdate, 0, 0, 0, 16, 0)

	for name, tt := range map[string]struct {
		frames    [][]byte // the argument of each write
		hasTwoWay bool
		held      int // how many of the last writes are held
	}{
		"headers":                   {frames: [][]byte{headers}, held: 1},
		"an update and headers":     {frames: [][]byte{update, headers}, held: 2},
		"a whole call":              {frames: [][]byte{update, headers, request}},
		"headers and their reset":   {frames: [][]byte{headers, http2Frame(frameReset, 1, 0, 0, 0, 8)}},
		"headers of a two-way call": {frames: [][]byte{update, headers}, hasTwoWay: true},
		"two updates":               {frames: [][]byte{update, update}},
		"a large update":            {frames: [][]byte{http2Frame(frameWindowUpdate, 0, 0, 0, 64, 1)}},
		"updates of two windows":    {frames: [][]byte{slices.Concat(update, http2Frame(frameWindowUpdate, 1, 0, 0, 16, 0))}, held: 1},
	} {
		b := new(Bridge)
		if tt.hasTwoWay {
			b.openingTwoWay.Add(1)
		}
		nc := new(recordedConn)
		l := newLink(b, nc)

		all := append([][]byte{[]byte(preface)}, tt.frames...)
		for _, frame := range all {
			n, err := l.Write(frame)
			require.NoError(t, err, name)
			require.Equal(t, len(frame), n, name)
		}
		require.Equal(t, slices.Concat(all[:len(all)-tt.held]...), nc.written.Bytes(), name)
	}
}

// failingConn fails each write.
type failingConn struct {
	net.Conn
	err error
}

func (c failingConn) Write([]byte) (int, error) { return 0, c.err }

// net/http closes the connection after a failed write, and then no read shows that it was lost.
func TestAFailedWriteEndsTheBridge(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]error{io.ErrClosedPipe: io.ErrClosedPipe, os.ErrDeadlineExceeded: nil} {
		var cause error
		_, _ = newLink(&Bridge{fail: func(err error) { cause = err }}, failingConn{err: err}).Write([]byte(preface))
		require.Equal(t, want, cause)
	}
}

func TestALinkFindsAGoAwayInPiecesOfEachSize(t *testing.T) {
	t.Parallel()
	goAway := http2Frame(frameGoAway, 0, make([]byte, 8)...)
	data := http2Frame(0, 1, goAway...)
	for _, split := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader} {
		l := newLink(new(Bridge), &recordedConn{from: split(bytes.NewReader(slices.Concat(data, goAway)))})
		_, err := io.ReadFull(l, make([]byte, len(data)))
		require.NoError(t, err)
		require.False(t, l.isGone())
		_, err = io.ReadAll(l)
		require.NoError(t, err)
		require.True(t, l.isGone())
	}
}
