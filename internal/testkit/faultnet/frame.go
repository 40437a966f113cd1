package faultnet

import (
	"encoding/binary"
	"math"
)

const (
	prefixSize = 4
	headerSize = 18 // command, flags, correlation id; used only by Places
	maxFrame   = 64 << 20

	preface       = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" // what a client of HTTP/2 sends first; it counts as a frame
	http2Header   = 9
	http2Settings = 4 // the type of the first frame of a server
)

// finder finds the frames of one direction. A copy of it can look ahead without changing the original.
type finder struct {
	offset    int64 // bytes that have passed
	frame     int   // the number of the current frame; the first one is 1
	start     int64 // offset of the current frame
	size      int64 // of the current frame with its prefix; 0 until the prefix is complete
	prefix    [prefixSize]byte
	isInvalid bool // a prefix was not a valid length, so later frames cannot be found
	isHTTP2   bool
}

func newFinder() finder { return finder{frame: 1} }

// pos returns how many bytes of the current frame have passed.
func (f *finder) pos() int64 { return f.offset - f.start }

func (f *finder) atBoundary() bool { return !f.isInvalid && f.offset == f.start }

// step takes at most limit bytes from b, and stops at the end of a prefix or of a frame. It returns how many bytes it
// has taken.
func (f *finder) step(b []byte, limit int64) int {
	n := min(int64(len(b)), limit)
	pos := f.pos()
	switch {
	case f.isInvalid:
	case f.size == 0:
		n = int64(copy(f.prefix[pos:], b[:n]))
		if pos+n == prefixSize {
			f.readPrefix()
		}
	default:
		n = min(n, f.size-pos)
	}
	f.offset += n
	if !f.isInvalid && f.size > 0 && f.pos() == f.size {
		f.frame, f.start, f.size = f.frame+1, f.offset, 0
	}
	return int(n)
}

// readPrefix sets the size of the current frame. The first prefix of HTTP/2 is not a valid length of the TCP protocol.
func (f *finder) readPrefix() {
	p := f.prefix
	switch {
	case f.frame == 1 && string(p[:]) == preface[:prefixSize]:
		f.isHTTP2, f.size = true, int64(len(preface))
	case f.isHTTP2, f.frame == 1 && p[0] == 0 && p[1] == 0 && p[2] > 0 && p[3] == http2Settings:
		f.isHTTP2, f.size = true, http2Header+int64(binary.BigEndian.Uint32(p[:])>>8)
	default:
		length := int32(binary.LittleEndian.Uint32(p[:]))
		f.isInvalid, f.size = length < 1 || length > maxFrame, prefixSize+int64(length)
	}
}

const unreachable = math.MaxInt64

// distance returns how many bytes pass before the place, or unreachable. It also returns unreachable if the place is
// not known yet, because it is in a later frame or after an incomplete prefix. step stops there, so that distance can
// be called again.
func (f *finder) distance(p Place) int64 {
	at := p.Byte - f.offset
	if p.Frame > 0 {
		if f.isInvalid || f.frame != p.Frame {
			return unreachable
		}
		inside := p.Byte
		switch {
		case f.size > 0:
			inside = min(inside, f.size-1)
		case inside >= prefixSize:
			return unreachable
		}
		at = inside - f.pos()
	}
	if at < 0 {
		return unreachable
	}
	return at
}

// frameDistance returns 0 at the start of the frame that has the place. If the place is counted in the stream, this
// is the first frame that starts at that byte or later. Everywhere else it returns unreachable, and also
// for HTTP/2, whose frames are only pieces of messages.
func (f *finder) frameDistance(p Place) int64 {
	if f.atBoundary() && !f.isHTTP2 && (p.Frame == f.frame || p.Frame == 0 && f.offset >= p.Byte) {
		return 0
	}
	return unreachable
}
