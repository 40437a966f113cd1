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
// connection. It also drops outgoing frames that would make some servers hang up, and sends a request in one write.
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
	held              []byte          // frames that wait for the next write
}

// HTTP/2 constants from RFC 9113.
const (
	preface           = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
	frameHeaderSize   = 9
	windowUpdateSize  = frameHeaderSize + 4
	frameData         = 0x0
	frameHeaders      = 0x1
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
	done := 0     // b[:done] is already handled: either copied to kept, or dropped
	holdable := 0 // b[:holdable] has whole frames that can wait
	l.out.scan(b, func(frameType byte, stream uint32, start, end int) {
		if start == holdable && end <= len(b) && l.mayHold(frameType, b[start:end]) {
			holdable = end
		}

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

	switch {
	case done > 0:
		if _, err := l.writeAfterHeld(append(kept, b[done:]...)); err != nil {
			return 0, err
		}
	case holdable == len(b):
		l.held = append(l.held, b...)
	default:
		return l.writeAfterHeld(b)
	}
	return len(b), nil
}

// maxHeldWindow is the most that a held WINDOW_UPDATE may add. It is a small part of each window, so a node that runs
// out of window has sent enough to cause another update, which then takes the held ones along.
const maxHeldWindow = 16 << 10

// mayHold reports whether a frame can wait for the next write. That saves the client a system call, and the node a
// wake-up. net/http would otherwise need three writes for a short read: its headers, its request and a WINDOW_UPDATE.
func (l *link) mayHold(frameType byte, frame []byte) bool {
	switch frameType {
	case frameHeaders:
		// net/http follows them with the request or with a reset. Only a two-way call may have no request yet.
		return l.b.openingTwoWay.Load() == 0
	case frameWindowUpdate:
		isSmall := len(frame) == windowUpdateSize && binary.BigEndian.Uint32(frame[frameHeaderSize:]) <= maxHeldWindow
		return isSmall && len(l.held) == 0
	}
	return false
}

// writeAfterHeld writes the held frames and b in one piece. It returns how many bytes of b it has written.
func (l *link) writeAfterHeld(b []byte) (int, error) {
	held := len(l.held)
	if held > 0 {
		b = append(l.held, b...)
		l.held = emptied(b, idleKept)
	}
	if len(b) == 0 {
		return 0, nil
	}

	// net/http resumes a failed write only if n is positive, so the rest of the held frames is never needed.
	n, err := l.Conn.Write(b)
	return max(0, n-held), l.failed(err)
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
