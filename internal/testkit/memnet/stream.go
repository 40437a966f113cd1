package memnet

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// minRing is the size of the first allocation. It is enough for a small frame.
const minRing = 512

// stream is one direction of a connection: a ring buffer with a reading and a writing end.
//
// In a bubble of testing/synctest, virtual time stops while a goroutine waits for a mutex. So mu is locked only to
// copy bytes, and never while a call waits.
type stream struct {
	readable sync.Cond // readers wait here while the buffer is empty
	writable sync.Cond // the writer that has the turn waits here while the buffer is full
	turn     sync.Cond // the other writers wait here, so that the bytes of one Write stay together

	mu    sync.Mutex
	buf   []byte // the ring buffer; grows up to limit
	start int    // index of the oldest unread byte
	size  int    // unread bytes
	limit int

	writing      bool // a writer has the turn
	readerClosed bool // the reading end was closed
	writerClosed bool // the writing end was closed
	ended        bool // no more bytes will follow, after Close or CloseWrite of the writing end
	reset        bool

	readDeadline  deadline
	writeDeadline deadline
}

func (s *stream) init(limit int) {
	s.limit = limit
	s.readable.L, s.writable.L, s.turn.L = &s.mu, &s.mu, &s.mu
}

func (s *stream) read(b []byte) (int, error) {
	s.mu.Lock()
	if len(b) == 0 {
		defer s.mu.Unlock()
		if s.readerClosed {
			return 0, net.ErrClosed
		}
		return 0, nil
	}
	for {
		if err := s.readErr(); err != nil {
			s.mu.Unlock()
			return 0, err
		}
		if s.size > 0 {
			break
		}
		s.readable.Wait()
	}
	full := s.size == s.limit
	n := s.take(b)
	s.mu.Unlock()
	if full { // otherwise no writer waits for room
		s.writable.Signal()
	}
	return n, nil
}

func (s *stream) write(b []byte) (n int, err error) {
	s.mu.Lock()
	if len(b) == 0 {
		defer s.mu.Unlock()
		if s.writerClosed {
			return 0, net.ErrClosed
		}
		return 0, nil
	}
	for {
		if err = s.writeErr(); err != nil {
			// This writer may have received a signal that another writer needs. That happens when its deadline has
			// passed before it got the turn, and the deadline was then changed before the timer could wake the
			// others.
			free := !s.writing
			s.mu.Unlock()
			if free {
				s.turn.Signal()
			}
			return 0, err
		}
		if !s.writing {
			break
		}
		s.turn.Wait()
	}
	s.writing = true
	for {
		empty := s.size == 0
		m := s.put(b[n:])
		n += m
		if empty && m > 0 { // otherwise no reader waits for bytes
			s.readable.Broadcast()
		}
		if n == len(b) {
			break
		}
		s.writable.Wait()
		if err = s.writeErr(); err != nil {
			break
		}
	}
	s.writing = false
	s.mu.Unlock()
	s.turn.Signal()
	return n, err
}

// readErr returns the error that ends a Read. As with a socket, an expired deadline comes before bytes that are
// available. It compares the time, because the timer can be late.
func (s *stream) readErr() error {
	switch {
	case s.readerClosed:
		return net.ErrClosed
	case s.readDeadline.passed():
		return os.ErrDeadlineExceeded
	case s.reset:
		return syscall.ECONNRESET
	case s.ended && s.size == 0:
		return io.EOF
	}
	return nil
}

func (s *stream) writeErr() error {
	switch {
	case s.writerClosed:
		return net.ErrClosed
	case s.writeDeadline.passed():
		return os.ErrDeadlineExceeded
	case s.reset:
		return syscall.ECONNRESET
	case s.ended || s.readerClosed:
		return syscall.EPIPE
	}
	return nil
}

// put copies as many bytes as fit into the buffer, and returns how many.
func (s *stream) put(b []byte) int {
	if want := min(s.size+len(b), s.limit); want > len(s.buf) {
		s.grow(want)
	}
	b = b[:min(len(b), len(s.buf)-s.size)]
	at := s.start + s.size
	if at >= len(s.buf) {
		at -= len(s.buf)
	}
	n := copy(s.buf[at:], b)
	copy(s.buf, b[n:])
	s.size += len(b)
	return len(b)
}

// take copies the oldest bytes into b, and returns how many.
func (s *stream) take(b []byte) int {
	b = b[:min(len(b), s.size)]
	n := copy(b, s.buf[s.start:])
	copy(b[n:], s.buf)
	s.size -= len(b)
	s.start += len(b)
	if s.start >= len(s.buf) {
		s.start -= len(s.buf)
	}
	if s.size == 0 {
		s.start = 0 // so that the next write needs one copy
		if s.ended {
			s.buf = nil
		}
	}
	return len(b)
}

// grow makes room for want bytes. It doubles the size, to copy less often.
func (s *stream) grow(want int) {
	buf := make([]byte, min(max(want, 2*len(s.buf), minRing), s.limit))
	n := copy(buf, s.buf[s.start:min(s.start+s.size, len(s.buf))])
	copy(buf[n:], s.buf[:s.size-n])
	s.buf, s.start = buf, 0
}

func (s *stream) buffered() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.size
}

// closeReader closes the reading end. It returns false if it was closed before.
func (s *stream) closeReader() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readerClosed {
		return false
	}
	s.readerClosed = true
	s.readDeadline.clear()
	s.discard()
	s.wakeAll()
	return true
}

func (s *stream) closeWriter() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writerClosed, s.ended = true, true
	s.writeDeadline.clear()
	s.wakeAll()
}

func (s *stream) endWrites() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.writerClosed:
		return net.ErrClosed
	case s.reset:
		return syscall.ECONNRESET
	}
	s.ended = true
	s.wakeAll()
	return nil
}

func (s *stream) fail() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reset = true
	s.discard()
	s.wakeAll()
}

// discard frees the buffer. The callers have made sure that no more bytes are written.
func (s *stream) discard() { s.buf, s.start, s.size = nil, 0, 0 }

func (s *stream) wakeAll() {
	s.readable.Broadcast()
	s.wakeWriters()
}

func (s *stream) wakeWriters() {
	s.writable.Broadcast()
	s.turn.Broadcast()
}

func (s *stream) setReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readerClosed {
		return net.ErrClosed
	}
	if s.readDeadline.set(t, s, (*stream).readTimer) {
		s.readable.Broadcast()
	}
	return nil
}

func (s *stream) setWriteDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writerClosed {
		return net.ErrClosed
	}
	if s.writeDeadline.set(t, s, (*stream).writeTimer) {
		s.wakeWriters()
	}
	return nil
}

// The timers lock mu, although they change nothing. Otherwise a reader could compare the time, then miss the signal,
// and wait.

func (s *stream) readTimer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readable.Broadcast()
}

func (s *stream) writeTimer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeWriters()
}

// deadline is a time and a timer that wakes the blocked calls at that time. Calls compare the time themselves. So a
// timer that is late, or belongs to an earlier deadline, does no harm.
type deadline struct {
	at    time.Time // with a monotonic reading; zero: no deadline
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) clear() {
	d.at = time.Time{}
	if d.timer != nil {
		d.timer.Stop()
	}
}

// set changes the deadline. It returns true if the deadline has already passed. The timer is reused, so that a new
// deadline for each call needs no allocation.
func (d *deadline) set(t time.Time, s *stream, wake func(*stream)) bool {
	if t.IsZero() {
		d.clear()
		return false
	}
	now := time.Now()
	left := t.Sub(now)
	d.at = now.Add(left)
	switch {
	case left <= 0:
		if d.timer != nil {
			d.timer.Stop()
		}
		return true
	case d.timer == nil:
		d.timer = time.AfterFunc(left, func() { wake(s) })
	default:
		d.timer.Reset(left)
	}
	return false
}
