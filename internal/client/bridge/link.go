package bridge

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
)

// link wraps an HTTP/2 connection, above TLS, to see what net/http does not report: a GOAWAY, or the loss of an idle
// connection. It also drops outgoing frames that would make some servers hang up.
type link struct {
	net.Conn
	b      *Bridge
	gone   chan struct{} // closed at the first GOAWAY
	closed atomic.Bool   // net/http has closed the connection

	// Only Read uses these fields.
	in       frameScanner
	isInData bool // the most recent frame is a DATA frame

	// Only Write uses these fields. net/http calls it from one goroutine at a time.
	out               frameScanner
	reset, resetEarly map[uint32]bool // are the newer and the older IDs of HTTP/2 streams that we canceled
}

// HTTP/2 constants from RFC 9113.
const (
	preface           = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	frameHeaderSize   = 9
	frameData         = 0x0
	frameReset        = 0x3
	frameSettings     = 0x4
	frameGoAway       = 0x7
	frameWindowUpdate = 0x8
)

// maxResets is how many canceled HTTP/2 streams we remember, at least. We remember them to drop their late
// WINDOW_UPDATE frames. Those frames come right after the cancellation, so older streams are safe to forget.
const maxResets = 1024

func newLink(b *Bridge, nc net.Conn) *link {
	return &link{Conn: nc, b: b, gone: make(chan struct{}), out: frameScanner{skip: len(preface)}, reset: make(map[uint32]bool)}
}

// Read reads from the connection, and requests a probe when it sees a GOAWAY or a reset with an error code.
func (l *link) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	l.in.scan(b[:n], func(frameType byte, _ uint32, _, end int) {
		l.isInData = frameType == frameData
		isNoError := end > 0 && end <= n && b[end-1] == 0 // RST_STREAM ends with its error code; 0 is NO_ERROR
		switch {
		case frameType == frameGoAway && !l.isGone():
			if l.b.cfg.OwnClient { // a proxy may be shutting down, so look up the host name again for the next dial
				l.b.node.addr.Release()
			}
			close(l.gone)
			l.b.goAways.Add(1)
			l.b.requestProbe()
		// The other side has aborted a gRPC call, so check whether the server is down or was replaced. Don't leave that
		// to the call's reader, which sees the error only after it has worked through all buffered replies.
		case frameType == frameReset && !isNoError:
			l.b.requestProbe()
		}
	})

	if n > 0 && l.isInData && l.in.skip > 0 {
		l.b.partialReads.Add(1)
	}
	return n, l.failed(err)
}

// Write writes b without the WINDOW_UPDATE frames for streams that were reset. Kestrel, the web server of real nodes,
// closes the connection on such a frame in versions before October 2025. net/http flushes each frame, so these small
// frames are never split.
func (l *link) Write(b []byte) (int, error) {
	var kept []byte
	done := 0 // b[:done] is already handled: either copied to kept, or dropped
	l.out.scan(b, func(frameType byte, stream uint32, start, end int) {
		isObsolete := frameType == frameWindowUpdate && (l.reset[stream] || l.resetEarly[stream])
		switch {
		case frameType == frameReset:
			if len(l.reset) >= maxResets {
				l.resetEarly = l.reset
				l.reset = make(map[uint32]bool)
			}
			l.reset[stream] = true
		case isObsolete && start >= 0 && end <= len(b):
			kept, done = append(kept, b[done:start]...), end
		}
	})

	if done == 0 {
		n, err := l.Conn.Write(b)
		return n, l.failed(err)
	}
	kept = append(kept, b[done:]...)
	if len(kept) > 0 {
		if _, err := l.Conn.Write(kept); err != nil {
			return 0, l.failed(err)
		}
	}
	return len(b), nil
}

// Close closes the connection, and requests a probe unless there was a GOAWAY. net/http calls it, for example after a
// ping without a reply.
func (l *link) Close() error {
	if !l.closed.Swap(true) && !l.isGone() {
		l.b.requestProbe()
	}
	return l.Conn.Close()
}

// isGone reports whether the connection has received a GOAWAY.
func (l *link) isGone() bool {
	select {
	case <-l.gone:
		return true
	default:
		return false
	}
}

// failed disconnects the client if err shows that we lost the server connection without warning. It returns err.
func (l *link) failed(err error) error {
	switch {
	case err == nil || l.closed.Load() || l.isGone():
	case errors.Is(err, os.ErrDeadlineExceeded): // not fatal: net/http resumes a timed-out write that made progress
	// Report a different error, because callers of Bridge.Serve take io.EOF to mean that the client hung up.
	case errors.Is(err, io.EOF):
		l.b.fail(fmt.Errorf("the server closed the connection: %w", io.ErrUnexpectedEOF))
	default:
		l.b.fail(err)
	}
	return err
}

// frameScanner finds the frame headers in one direction of a connection.
type frameScanner struct {
	skip   int // bytes up to the next header
	header [frameHeaderSize]byte
	filled int // how many bytes of header have arrived
}

// scan takes the connection's next bytes, and invokes the callback for each frame header that they complete. The
// frame's bounds are offsets into b. They can lie outside it, because a frame may begin before b or end after it.
func (s *frameScanner) scan(b []byte, found func(frameType byte, stream uint32, start, end int)) {
	for at := 0; ; {
		skipped := min(s.skip, len(b)-at)
		at += skipped
		s.skip -= skipped

		copied := copy(s.header[s.filled:], b[at:])
		at += copied
		s.filled += copied
		if s.filled < frameHeaderSize {
			return
		}

		s.filled = 0
		s.skip = int(binary.BigEndian.Uint32(s.header[:]) >> 8)
		found(s.header[3], binary.BigEndian.Uint32(s.header[5:]), at-frameHeaderSize, at+s.skip)
	}
}
