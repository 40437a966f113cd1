package faultnet

import (
	"math"
	"slices"
	"time"
)

// direction is one direction of a connection. The call that has the turn may use the fields, except for the last
// ones.
type direction struct {
	dir  Direction
	turn chan struct{} // holds a value while a Read or Write is running, so that there is only one at a time

	finder finder
	faults []Fault // that have not happened yet
	record *recorded

	blockedUntil time.Time // nothing passes before this time
	drip         *drip     // bytes pass one at a time; nil if not

	copying    bool   // the current frame must pass twice
	copied     []byte // the bytes of that frame so far
	secondCopy []byte // the rest of a second copy, which passes before anything else

	pending []byte // bytes that Read has received and not returned

	// To write these two fields, a call needs the turn and Conn.mu. To read them, one of the two is enough.
	stalled bool // nothing passes any more, and calls wait
	swallow bool // nothing passes any more, and writes succeed

	deadline time.Time // guarded by Conn.mu
	ended    error     // guarded by Conn.mu; the error of all calls from now on
}

type drip struct {
	pause time.Duration
	left  int64 // number of bytes
}

func newDirection(n *Network, conn int, dir Direction) direction {
	d := direction{dir: dir, turn: make(chan struct{}, 1), finder: newFinder(), record: n.recorder.stream(conn, dir)}
	for _, f := range n.plan.Conn(conn) {
		if f.At.Dir == dir {
			d.faults = append(d.faults, f)
		}
	}
	return d
}

// scan returns how many bytes of b can pass before something else must happen, and the fault that comes then, if any.
func (d *direction) scan(b []byte) (n int, fault *Fault) {
	f := d.finder
	for n < len(b) {
		limit := int64(math.MaxInt64)
		for i := range d.faults {
			dist := d.distance(&f, &d.faults[i])
			if dist == 0 {
				return n, &d.faults[i]
			}
			limit = min(limit, dist)
		}
		if d.copying && n > 0 && f.atBoundary() {
			return n, nil // the second copy must be sent here
		}
		n += f.step(b[n:], limit)
	}
	return n, nil
}

func (d *direction) distance(f *finder, fault *Fault) int64 {
	if fault.Kind == Duplicate {
		return f.frameDistance(fault.At)
	}
	return f.distance(fault.At)
}

// isIdle reports whether bytes can pass without a check.
func (d *direction) isIdle() bool {
	return len(d.faults) == 0 && d.drip == nil && !d.copying && len(d.secondCopy) == 0 && !d.swallow
}

// limit returns how many of n bytes can pass in one call.
func (d *direction) limit(n int) int {
	if d.drip != nil {
		return min(n, 1)
	}
	return n
}

// advance is called when b has passed.
func (d *direction) advance(b []byte) {
	if d.drip != nil && len(b) > 0 {
		d.blockedUntil = time.Now().Add(d.drip.pause)
		if d.drip.left--; d.drip.left == 0 {
			d.drip = nil
		}
	}
	for len(b) > 0 {
		n := d.finder.step(b, math.MaxInt64)
		if d.copying {
			d.copied = append(d.copied, b[:n]...)
		}
		b = b[n:]
		switch {
		case d.finder.isInvalid:
			d.copying, d.copied = false, nil
		case d.finder.atBoundary():
			d.record.addBoundary(d.finder.offset)
			if d.copying {
				d.secondCopy, d.copying, d.copied = d.copied, false, nil
			}
		}
	}
}

// remove removes a fault from the list, because it happens now.
func (d *direction) remove(fault *Fault) Fault {
	f := *fault
	i := slices.IndexFunc(d.faults, func(o Fault) bool { return o == f })
	d.faults = slices.Delete(d.faults, i, i+1)
	return f
}

// entry returns the trace entry of a fault.
func (d *direction) entry(conn int, f Fault) entry {
	e := entry{conn: conn, fault: f, offset: d.finder.offset}
	if !d.finder.isInvalid {
		e.frame, e.pos = d.finder.frame, d.finder.pos()
	}
	return e
}

// changeDelivery changes how bytes pass. Faults that end a direction are handled by Conn.applyFault.
func (d *direction) changeDelivery(f Fault) {
	switch f.Kind {
	case Delay:
		d.blockedUntil = time.Now().Add(f.Wait)
	case Stall:
		d.stalled = true
	case Swallow:
		d.stalled = d.dir == ToClient // for Read there is no difference
		d.swallow = d.dir == ToServer
	case Duplicate:
		d.copying = true
	case Drip:
		d.drip = &drip{f.Wait, f.Bytes}
	default:
	}
}
