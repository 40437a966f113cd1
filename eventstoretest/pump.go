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

// side is one of the two connections of a link.
type side struct {
	net.Conn
	// writeLock holds a value while a pump writes to the connection, or has written only a part of a frame. The pump
	// that has put the value in takes it out again. This is a channel and not a mutex, because virtual time stops
	// while a goroutine waits for a mutex.
	writeLock chan struct{}
}

func newSide(c net.Conn) *side { return &side{Conn: c, writeLock: make(chan struct{}, 1)} }

// pump forwards the frames of a link in one direction. Only its goroutine reads from `from`. Both pumps of the link
// may write to both connections, because an interceptor can reply to a frame.
//
// With interceptors, a frame is forwarded when it was received as a whole and the interceptors have decided. Without
// interceptors, its bytes are forwarded as they arrive, so that the receiver of a large frame notices that the
// connection is alive.
//
// When a connection ends, the pump that reads it ends the other connection. A pump that cannot write any more reads
// the rest of its stream and discards it. So everything that the other side had sent before it ended still arrives.
type pump struct {
	link       *link
	from, to   *side
	fromServer bool

	reader     *messages.Reader
	buffer     []byte // bytes that were read and are still needed
	parsed     int    // index in buffer: the end of the last frame that reader has returned
	forwarded  int    // index in buffer: the end of the bytes that were forwarded; after parsed if a part of a frame was
	number     int    // frames received
	isMidFrame bool   // a part of a frame was written, and this pump holds to.writeLock
	hasEnded   bool   // run has returned, and was not ended by runtime.Goexit in an interceptor
}

func newPump(l *link, from, to *side, fromServer bool) *pump {
	p := &pump{link: l, from: from, to: to, fromServer: fromServer}
	p.reader = messages.NewReader(forwardingReader{p}, readSize)
	return p
}

// errNotForwarded is returned when the other connection accepts no more bytes.
var errNotForwarded = errors.New("not passed")

// forwardingReader is the source of pump.reader. It stores all bytes in pump.buffer, so that frames are forwarded
// unchanged, and invalid frames too. Before it waits for more bytes, it forwards those that interceptors do not need
// to see.
type forwardingReader struct{ p *pump }

func (k forwardingReader) Read(b []byte) (int, error) {
	p := k.p
	upTo := p.parsed
	if p.forwarded > p.parsed || len(p.interceptors()) == 0 {
		upTo = len(p.buffer)
	}
	if !p.forward(upTo) {
		return 0, errNotForwarded
	}
	p.compact()
	n, err := p.read(b)
	p.buffer = append(p.buffer, b[:n]...)
	return n, err
}

// read reads from the connection, with the limit of SlowReads.
func (p *pump) read(b []byte) (int, error) {
	const turns = 10 // per second
	rate := &p.link.proxy.rate
	if most := rate.Load(); most > 0 {
		b = b[:min(int64(len(b)), max(most/turns, 1))]
	}
	n, err := p.from.Read(b)
	most := rate.Load() // the limit may have changed during Read
	if err == nil && most > 0 && !p.link.sleep(time.Duration(n)*time.Second/time.Duration(most)) {
		err = errNotForwarded
	}
	return n, err
}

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

// run forwards frames until the connection ends or the link is severed.
func (p *pump) run() {
	defer func() {
		if !p.hasEnded { // an interceptor has called FailNow, which ends this goroutine
			p.link.sever()
		}
	}()
	isComplete := p.forwardFrames()
	if p.isMidFrame {
		<-p.to.writeLock
	}
	if !isComplete {
		_, _ = io.Copy(io.Discard, p.from)
	}
	p.hasEnded = true
}

// forwardFrames returns false if the rest of the stream must be read and discarded.
func (p *pump) forwardFrames() bool {
	if p.link.raw {
		return p.handleEnd(p.forwardBytes())
	}
	for {
		f, err := p.reader.Next()
		if err != nil {
			return p.handleEnd(err)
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
			continue // forwardingReader forwards it, together with the next frames
		}
		if !p.forward(start) {
			return false
		}
		fault := p.decide(interceptors, &f)
		p.trace(&f, fault.kind)
		if fault.kind != pass {
			p.forwarded = p.parsed // apply does what is left
		}
		if more, all := p.apply(&f, p.buffer[start:p.parsed], fault); !more {
			return all
		}
	}
}

// forward writes the buffer up to an index. It returns false if it cannot.
func (p *pump) forward(upTo int) bool {
	if upTo <= p.forwarded {
		return true
	}
	if !p.link.waitWhilePaused() || !p.isMidFrame && !p.lockSide(p.to) {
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

// lockSide takes the writeLock of a connection. It returns false if the link is severed in the meantime.
func (p *pump) lockSide(to *side) bool {
	select {
	case to.writeLock <- struct{}{}:
		return true
	case <-p.link.severed:
		return false
	}
}

// decide calls the interceptors in order, each with its own copy of the frame.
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

// apply does what the interceptors have decided. more says whether to continue with the next frame. If not,
// isComplete is the result of forwardFrames.
func (p *pump) apply(f *messages.Frame, raw []byte, fault Fault) (more, isComplete bool) {
	switch fault.kind {
	case drop:
		return true, false
	case delay:
		return p.link.sleep(fault.delay) && p.writeFrames(p.to, raw), false
	case duplicate:
		return p.writeFrames(p.to, append(bytes.Clone(raw), raw...)), false
	case replace:
		const header = 4 + 18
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

// cut ends the link, and first sends the last frame to the receiver if there is one. It returns the result of
// forwardFrames. The receiver gets no reset, because it could then lose data that it has not read yet. The other pump
// discards everything until the receiver closes its connection.
//
// The connection of the sender is reset first. Otherwise the receiver could reply to the last frame, and the other pump
// could forward the reply before the link is severed.
func (p *pump) cut(last []byte) bool {
	if !p.link.waitWhilePaused() || !p.lockSide(p.to) {
		return false
	}
	p.link.markCut()
	reset(p.from.Conn)
	if len(last) > 0 {
		_, _ = p.to.Write(last)
	}
	closeWrite(p.to.Conn)
	<-p.to.writeLock
	return true
}

// makeFrame returns the frame of a Replace or an Answer. A frame that is too large for the protocol is dropped, with
// a note in the trace.
func (p *pump) makeFrame(f *messages.Frame, credentials []byte, fault Fault) []byte {
	b := messages.AppendFrameStart(nil, fault.command, f.ID, credentials)
	b, err := messages.EndFrame(append(b, fault.body...), 0)
	if err != nil {
		p.note(err.Error())
	}
	return b
}

// handleEnd is called when the reader has returned an error. It returns the result of forwardFrames. It first
// forwards the rest of the buffer, which is a part of a frame or not a valid frame.
func (p *pump) handleEnd(err error) bool {
	if !p.link.waitWhilePaused() {
		return false // the caller of sever has reset the connections
	}
	switch {
	case errors.Is(err, errNotForwarded):
		return false
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		if !p.forward(len(p.buffer)) {
			return false
		}
		p.note("end of stream")
		closeWrite(p.to.Conn)
	case errors.Is(err, messages.ErrMalformed), errors.Is(err, messages.ErrFrameTooLarge):
		p.note("not a valid frame, forwarding bytes: " + err.Error())
		return p.handleEnd(p.forwardBytes())
	default:
		p.note(err.Error())
		p.link.sever()
	}
	return true
}

// forwardBytes forwards bytes without looking for frames. It returns the error that has ended it.
func (p *pump) forwardBytes() error {
	b := make([]byte, readSize)
	for {
		if !p.forward(len(p.buffer)) {
			return errNotForwarded
		}
		n, err := p.read(b)
		p.buffer = append(p.buffer[:0], b[:n]...)
		p.forwarded, p.parsed = 0, -1 // always in the middle of a frame
		if err != nil {
			return err
		}
	}
}

func (p *pump) note(what string) {
	p.link.proxy.trace.note(p.link.number, sides[p.fromServer]+": "+what)
}

func (p *pump) trace(f *messages.Frame, k kind) {
	if k == pass && (f.Command == messages.HeartbeatRequest || f.Command == messages.HeartbeatResponse) {
		return // heartbeats would push all other frames out of the trace
	}
	p.link.proxy.trace.add(entry{
		conn: p.link.number, fromServer: p.fromServer, number: p.number,
		command: f.Command, id: f.ID, size: len(f.Body), fault: k,
	})
}
