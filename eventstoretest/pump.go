package eventstoretest

import (
	"bytes"
	"errors"
	"io"
	"net"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

const (
	readSize      = 64 << 10
	maxKeptBuffer = 1 << 20 // a larger buffer is released after use
)

// side is the proxy's connection to either the client or the server.
type side struct {
	net.Conn
	// writeLock is held for a whole frame, so that frames never interleave. Send to lock, receive to unlock.
	writeLock chan struct{} // not a mutex, because waiting for a mutex stops synctest's virtual time
}

func newSide(c net.Conn) *side { return &side{Conn: c, writeLock: make(chan struct{}, 1)} }

// pump forwards one direction of a proxied connection. It is the only reader of its source.
type pump struct {
	link       *link
	from, to   *side // source and destination; we also write to the source, to inject fake replies
	fromServer bool

	reader      *messages.Reader
	buffer      []byte // bytes that were read and are still needed
	parsed      int    // offset in buffer where the last complete frame ends
	forwarded   int    // offset in buffer where the unsent bytes start; exceeds parsed if a frame is partly sent
	number      int    // how many frames have been received
	isMidFrame  bool   // a frame is partly written, so this pump still holds to.writeLock
	hasReturned bool   // the run method ended normally, rather than by a panic or runtime.Goexit
}

func newPump(l *link, from, to *side, fromServer bool) *pump {
	p := &pump{link: l, from: from, to: to, fromServer: fromServer}
	p.reader = messages.NewReader(forwardingReader{p}, readSize)
	return p
}

// errNotForwarded means that forwarding has stopped, because a write failed or the connection was interrupted.
var errNotForwarded = errors.New("not passed")

// forwardingReader flushes the proxy's pending output before each read, because the read may block for a long time.
type forwardingReader struct{ p *pump }

func (k forwardingReader) Read(b []byte) (int, error) {
	p := k.p

	// Send on what we have buffered before we read more, because the read may block for a long time.
	upTo := p.parsed // hold back a partial frame, because interceptors decide on whole frames
	if p.forwarded > p.parsed || len(p.interceptors()) == 0 {
		upTo = len(p.buffer) // send a partial frame too, or a slow transfer would look like a dead connection
	}
	if !p.forward(upTo) {
		return 0, errNotForwarded
	}
	p.compact()

	n, err := p.read(b)
	p.buffer = append(p.buffer, b[:n]...) // keep a copy, so that even an invalid frame can be forwarded unchanged
	return n, err
}

// read reads from the source connection, no faster than the rate set with SlowReads.
func (p *pump) read(b []byte) (int, error) {
	const readsPerSecond = 10 // small reads spread the allowed bytes over each second
	rate := &p.link.proxy.rate
	if limit := rate.Load(); limit > 0 {
		b = b[:min(int64(len(b)), max(limit/readsPerSecond, 1))]
	}

	n, err := p.from.Read(b)
	limit := rate.Load() // the limit may have changed during Read
	if err == nil && limit > 0 && !p.link.sleep(time.Duration(n)*time.Second/time.Duration(limit)) {
		err = errNotForwarded
	}
	return n, err
}

// compact removes the bytes from the buffer that have been both parsed and forwarded.
func (p *pump) compact() {
	drop := min(p.forwarded, p.parsed)
	if drop == 0 {
		return
	}

	p.buffer = p.buffer[:copy(p.buffer, p.buffer[drop:])]
	p.forwarded -= drop
	p.parsed -= drop

	if len(p.buffer) == 0 && cap(p.buffer) > maxKeptBuffer {
		p.buffer = nil
	}
}

func (p *pump) interceptors() []*interceptor { return *p.link.proxy.interceptors.Load() }

// run forwards frames until the source closes or the connection is interrupted.
func (p *pump) run() {
	defer func() {
		if !p.hasReturned { // a test's callback has called t.FailNow, which ends this goroutine
			p.link.sever()
		}
	}()

	isComplete := p.forwardFrames()
	if p.isMidFrame {
		<-p.to.writeLock
	}

	if !isComplete {
		// Forwarding has stopped, but keep reading. Closing a socket with unread input resets the connection, and the
		// peer could then lose data that is still on its way to it.
		_, _ = io.Copy(io.Discard, p.from)
	}
	p.hasReturned = true
}

// forwardFrames reads frames, passes them to the interceptors and forwards them, until the input ends or forwarding
// stops. It returns false if the caller must read and discard the remaining input.
func (p *pump) forwardFrames() bool {
	if p.link.raw {
		return p.handleReadError(p.forwardBytes())
	}

	for {
		f, err := p.reader.Next()
		if err != nil {
			return p.handleReadError(err)
		}

		start := p.parsed
		p.parsed = len(p.buffer) - p.reader.Buffered()
		p.number++
		if !p.link.waitWhilePaused() {
			return false
		}

		interceptors := p.interceptors()
		if len(interceptors) == 0 || p.forwarded > start {
			p.trace(&f, pass)
			continue // leave the frame in the buffer, which is flushed before the next read
		}
		if !p.forward(start) {
			return false
		}

		fault := p.decide(interceptors, &f)
		p.trace(&f, fault.kind)
		if fault.kind != pass {
			p.forwarded = p.parsed // do not forward the original bytes, because the test interferes with this frame
		}
		more, isComplete := p.apply(&f, p.buffer[start:p.parsed], fault)
		if !more {
			return isComplete
		}
	}
}

// forward sends the unsent bytes of p.buffer[:upTo] to the destination. It returns false if it cannot.
func (p *pump) forward(upTo int) bool {
	if upTo <= p.forwarded {
		return true
	}
	if !p.link.waitWhilePaused() {
		return false
	}
	if !p.isMidFrame && !p.lockSide(p.to) {
		return false
	}

	_, err := p.to.Write(p.buffer[p.forwarded:upTo])
	p.forwarded = upTo
	p.isMidFrame = p.forwarded > p.parsed
	if !p.isMidFrame {
		<-p.to.writeLock
	}
	return err == nil
}

// writeFrames writes whole frames to one of the connections. It returns false if it cannot.
func (p *pump) writeFrames(to *side, b []byte) bool {
	if len(b) == 0 {
		return true
	}
	if !p.link.waitWhilePaused() || !p.lockSide(to) {
		return false
	}

	_, err := to.Write(b)
	<-to.writeLock
	return err == nil
}

// lockSide takes the write lock of a client or server connection. It returns false if the connection is cut first.
func (p *pump) lockSide(to *side) bool {
	select {
	case to.writeLock <- struct{}{}:
		return true
	case <-p.link.severed:
		return false
	}
}

// decide calls the interceptors in order, each with its own copy of the frame, until one returns a fault.
func (p *pump) decide(interceptors []*interceptor, f *messages.Frame) Fault {
	for _, i := range interceptors {
		if i.removed.Load() {
			continue
		}

		fault := i.decide(&Frame{
			Command:    f.Command,
			ID:         f.ID,
			FromServer: p.fromServer,
			Conn:       p.link.number,
			Number:     p.number,
			Login:      string(f.Login),
			Password:   string(f.Password),
			Body:       bytes.Clone(f.Body),
		})
		if fault.kind != pass {
			return fault
		}
	}
	return Pass
}

// apply carries out the fault that a test chose for a frame, such as dropping or delaying it. more is false if
// forwarding must stop. isComplete is true if we closed the sender's connection, so nothing is left to read.
func (p *pump) apply(f *messages.Frame, raw []byte, fault Fault) (more, isComplete bool) {
	switch fault.kind {
	case drop:
		return true, false
	case delay:
		return p.link.sleep(fault.delay) && p.writeFrames(p.to, raw), false
	case duplicate:
		return p.writeFrames(p.to, append(bytes.Clone(raw), raw...)), false
	case replace:
		const header = 4 + 18 // the length prefix, then the command, flags and correlation ID
		return p.writeFrames(p.to, p.makeFrame(f, raw[header:len(raw)-len(f.Body)], fault)), false
	case answer:
		return p.writeFrames(p.from, p.makeFrame(f, nil, fault)), false
	case cut:
		return false, p.cut(nil)
	case cutAfter:
		return false, p.cut(raw)
	default: // pass
		return p.forward(p.parsed), false
	}
}

// cut simulates a broken connection. If it is given a last frame, the receiver still gets that before the break.
func (p *pump) cut(last []byte) bool {
	if !p.link.waitWhilePaused() || !p.lockSide(p.to) {
		return false // something else broke the connection first
	}

	// Disconnect the sender first. Otherwise the receiver's reply to the final frame could still be forwarded to it.
	p.link.markInterrupted()
	reset(p.from.Conn)

	if len(last) > 0 {
		_, _ = p.to.Write(last)
	}
	// End with EOF rather than a TCP reset, which could destroy data that the receiver has not read yet.
	closeWrite(p.to.Conn) // reading continues, in the goroutine for the opposite direction
	<-p.to.writeLock
	return true
}

// makeFrame builds a fake frame that a test wants sent in place of f, or in reply to it. It has f's correlation ID.
func (p *pump) makeFrame(f *messages.Frame, credentials []byte, fault Fault) []byte {
	b := messages.AppendFrameStart(nil, fault.command, f.ID, credentials)
	b, err := messages.EndFrame(append(b, fault.body...), 0)
	if err != nil { // the frame is too large for the protocol, so it is dropped
		p.record(err.Error())
	}
	return b
}

// handleReadError reacts to a failed read from one peer, usually by passing the EOF or the failure on to the other.
func (p *pump) handleReadError(err error) bool {
	if !p.link.waitWhilePaused() {
		return false // the connection has already been interrupted
	}

	switch {
	case errors.Is(err, errNotForwarded):
		return false // false tells the caller to read and discard whatever p.from still sends
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		if !p.forward(len(p.buffer)) { // the buffer may still hold an incomplete frame
			return false
		}
		p.record("end of stream")
		closeWrite(p.to.Conn)
	case errors.Is(err, messages.ErrMalformed) || errors.Is(err, messages.ErrFrameTooLarge):
		p.record("not a valid frame, forwarding bytes: " + err.Error())
		return p.handleReadError(p.forwardBytes())
	default:
		p.record(err.Error())
		p.link.sever()
	}
	return true // there is nothing left to read from this peer
}

// forwardBytes forwards bytes without looking for frames, and returns the error that stops it.
func (p *pump) forwardBytes() error {
	b := make([]byte, readSize)
	for {
		if !p.forward(len(p.buffer)) {
			return errNotForwarded
		}

		n, err := p.read(b)
		p.buffer = append(p.buffer[:0], b[:n]...)
		p.forwarded = 0
		// Treat all further bytes as one frame that never ends, so that we keep holding the write lock. We cannot tell
		// where the real frames end, and a test could otherwise inject a fake reply in the middle of one.
		p.parsed = -1
		if err != nil {
			return err
		}
	}
}

func (p *pump) record(what string) {
	p.link.proxy.trace.record(p.link.number, sides[p.fromServer]+": "+what)
}

func (p *pump) trace(f *messages.Frame, k kind) {
	if k == pass && (f.Command == messages.HeartbeatRequest || f.Command == messages.HeartbeatResponse) {
		return // heartbeats would push all other frames out of the trace
	}
	p.link.proxy.trace.add(entry{
		conn:       p.link.number,
		fromServer: p.fromServer,
		number:     p.number,
		command:    f.Command,
		id:         f.ID,
		size:       len(f.Body),
		fault:      k,
	})
}
