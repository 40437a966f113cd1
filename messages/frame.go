package messages

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// MaxFrame is the maximum length of a frame, excluding its four-byte length prefix. Servers and clients close the
// connection when they receive a larger one.
const MaxFrame = 64 << 20

const (
	prefixSize = 4  // bytes of the length that precedes each frame
	headerSize = 18 // bytes of the command (1), the flags (1) and the correlation ID (16)

	flagCredentials = 0x01
	flagTrusted     = 0x02
)

var (
	// ErrMalformed is wrapped by every error about bytes that violate the protocol.
	ErrMalformed = errors.New("malformed")
	// ErrFrameTooLarge means that a frame is larger than MaxFrame.
	ErrFrameTooLarge = errors.New("frame too large")
)

// LengthError is the error for a frame with an invalid length.
type LengthError struct {
	Length   int32  // the length that the frame announced
	prefix   []byte // the raw bytes of the length prefix
	protocol string // a hint for the error text if the peer seems to speak another protocol
}

// Error returns the first bytes and, if they look like another protocol, its name.
func (e *LengthError) Error() string {
	return fmt.Sprintf("the length prefix % x announces %d bytes, want 1 to %d%s", e.prefix, e.Length, MaxFrame, e.protocol)
}

// Is makes the error match ErrFrameTooLarge if the length is too large, and ErrMalformed if it is not positive.
func (e *LengthError) Is(target error) bool {
	if e.Length > 0 {
		return target == ErrFrameTooLarge
	}
	return target == ErrMalformed
}

// ID is a correlation ID, which a reply shares with its request. Any 16 bytes are valid.
type ID [16]byte

// Frame is a decoded frame. Its slices refer to the memory from which it was decoded.
type Frame struct {
	Command         Command
	ID              ID
	HasCredentials  bool // the frame has Login and Password
	Trusted         bool // a flag for connections between nodes, which servers reject from clients
	Login, Password []byte
	Body            []byte
}

// ParseFrame decodes a frame without its length prefix.
func ParseFrame(b []byte) (Frame, error) {
	var f Frame
	if err := f.parse(b); err != nil {
		return Frame{}, err
	}
	return f, nil
}

// parse decodes a frame without its length prefix into f, whose slices then refer to b.
func (f *Frame) parse(b []byte) error {
	if len(b) < headerSize {
		return fmt.Errorf("%w: the frame has %d bytes, want at least %d", ErrMalformed, len(b), headerSize)
	}

	*f = Frame{
		Command:        Command(b[0]),
		ID:             ID(b[2:headerSize]),
		HasCredentials: b[1]&flagCredentials != 0,
		Trusted:        b[1]&flagTrusted != 0,
	}
	b = b[headerSize:]

	if f.HasCredentials {
		var err error
		f.Login, b, err = cutCredential(b, "login")
		if err != nil {
			return err
		}
		f.Password, b, err = cutCredential(b, "password")
		if err != nil {
			return err
		}
	}

	f.Body = b
	return nil
}

// cutCredential splits a login or password, which is prefixed by a one-byte length, off the front of b. name says which
// of the two it is, for the error text.
func cutCredential(b []byte, name string) (field, rest []byte, err error) {
	if len(b) < 1 || len(b) < 1+int(b[0]) {
		return nil, nil, fmt.Errorf("%w: the frame ends inside the %s", ErrMalformed, name)
	}
	n := 1 + int(b[0])
	return b[1:n:n], b[n:], nil
}

// AppendCredentials appends a login and password in the form that [AppendFrame] takes. It returns an error if either is
// empty, because servers up to 5.x close the connection after some frames with an empty password, or longer than 255
// bytes, because the length is encoded in one byte.
//
// Servers from 20.6 on also close the connection if either is longer than 127 bytes or if the login starts with a
// non-ASCII character. AppendCredentials allows both, because it does not know the server's version.
func AppendCredentials(b []byte, login, password string) ([]byte, error) {
	const limit = 255
	switch {
	case login == "":
		return b, errors.New("the login is empty")
	case password == "":
		return b, errors.New("the password is empty: servers up to 5.x close the connection")
	case len(login) > limit:
		return b, fmt.Errorf("the login has %d bytes, but the limit is %d", len(login), limit)
	case len(password) > limit:
		return b, fmt.Errorf("the password has %d bytes, but the limit is %d", len(password), limit)
	}

	b = append(b, byte(len(login)))
	b = append(b, login...)
	b = append(b, byte(len(password)))
	return append(b, password...), nil
}

// AppendFrame appends a complete frame with the body of r. The credentials come from [AppendCredentials] and may be
// nil. On error it returns b unchanged.
func AppendFrame(b []byte, id ID, credentials []byte, r Request) ([]byte, error) {
	start := len(b)
	b = AppendFrameStart(b, r.Command(), id, credentials)
	b, err := r.AppendTo(b)
	if err != nil {
		return b[:start], fmt.Errorf("encode %s: %w", r.Command(), err)
	}
	return EndFrame(b, start)
}

// AppendFrameStart appends the part of a frame that precedes the body. The caller then appends the body and calls
// [EndFrame] with the original length of b.
func AppendFrameStart(b []byte, c Command, id ID, credentials []byte) []byte {
	b = slices.Grow(b, prefixSize+headerSize+len(credentials))
	b = append(b, 0, 0, 0, 0, byte(c), 0)
	if len(credentials) > 0 {
		b[len(b)-1] = flagCredentials
	}
	b = append(b, id[:]...)
	return append(b, credentials...)
}

// EndFrame completes the frame at offset start by writing its length. If the frame is larger than [MaxFrame], it
// returns an error and b without the frame.
func EndFrame(b []byte, start int) ([]byte, error) {
	n := len(b) - start - prefixSize
	if n > MaxFrame {
		return b[:start], fmt.Errorf("%w: %d bytes, but the limit is %d", ErrFrameTooLarge, n, MaxFrame)
	}

	binary.LittleEndian.PutUint32(b[start:], uint32(n))
	return b, nil
}

// Reader reads frames from a byte stream. Its buffer at most doubles when it is full, so that a peer cannot force a
// large allocation by announcing a large frame, and shrinks again after a large frame. A Reader is not safe for
// concurrent use.
type Reader struct {
	r               io.Reader
	buf             []byte
	start, end      int   // buf[start:end] has been read from r, but not yet returned as frames
	baseSize        int   // the initial size of buf, to which it shrinks after a large frame
	emptyReads      int   // number of consecutive reads that returned no bytes and no error
	nothingReturned bool  // no frame has arrived yet, so a framing error may mean that the peer uses another protocol
	err             error // the first error, which all later calls return
}

// NewReader returns a Reader whose buffer initially has the given size, but at least 64 bytes.
func NewReader(r io.Reader, size int) *Reader {
	size = max(size, 64)
	return &Reader{r: r, buf: make([]byte, size), baseSize: size, nothingReturned: true}
}

// Next returns the next frame. The frame is valid until the next call, or longer if [Reader.Ready] was true before that
// call. At the end of the stream, Next returns [io.EOF] between frames and an error that wraps [io.ErrUnexpectedEOF]
// inside a frame. After an error, later calls return the same error.
func (r *Reader) Next() (Frame, error) {
	var f Frame
	if err := r.ReadTo(&f); err != nil {
		return Frame{}, err
	}
	return f, nil
}

// ReadTo is like [Reader.Next] but stores the frame in f, which is not valid after an error.
func (r *Reader) ReadTo(f *Frame) error {
	for r.err == nil {
		b := r.buf[r.start:r.end]
		if len(b) >= prefixSize {
			n := binary.LittleEndian.Uint32(b)
			if n == 0 || n > MaxFrame {
				r.err = &LengthError{Length: int32(n), prefix: slices.Clone(b[:prefixSize]), protocol: r.guessProtocol(b)}
				break
			}
			if total := prefixSize + int(n); len(b) >= total {
				r.err = f.parse(b[prefixSize:total:total])
				r.start += total
				r.nothingReturned = false
				return r.err
			}
		}

		r.fill()
	}
	return r.err
}

// Refused returns the correlation ID of a frame that [Reader.Next] rejected as too large. It keeps reading until the ID
// has arrived.
func (r *Reader) Refused() (id ID, ok bool) {
	tooLarge := r.err
	if !errors.Is(tooLarge, ErrFrameTooLarge) {
		return id, false
	}

	r.err = nil
	for r.err == nil && r.Buffered() < prefixSize+headerSize {
		r.fill()
	}
	ok = r.err == nil
	r.err = tooLarge

	if ok {
		copy(id[:], r.buf[r.start+prefixSize+2:])
	}
	return id, ok
}

// Partial returns the correlation ID and the announced size of a frame that has partly arrived, or false if its header
// is incomplete.
func (r *Reader) Partial() (id ID, size int, ok bool) {
	b := r.buf[r.start:r.end]
	if len(b) < prefixSize+headerSize {
		return id, 0, false
	}

	copy(id[:], b[prefixSize+2:])
	return id, int(binary.LittleEndian.Uint32(b)), true
}

// Buffered returns how many bytes were read but not returned yet.
func (r *Reader) Buffered() int { return r.end - r.start }

// Ready reports whether Next can return without reading. Such a call leaves earlier frames valid.
func (r *Reader) Ready() bool {
	b := r.buf[r.start:r.end]
	if len(b) < prefixSize {
		return r.err != nil
	}

	n := binary.LittleEndian.Uint32(b)
	return r.err != nil || n > MaxFrame || len(b) >= prefixSize+int(n)
}

// fill reads once from the underlying reader into the buffer, and stores any error in r.err. Before that it shrinks,
// grows or compacts the buffer as needed, so that at least one byte is free.
func (r *Reader) fill() {
	have := r.end - r.start
	isDrainedOrAtEnd := have == 0 || r.end == len(r.buf)
	switch {
	case have == 0 && len(r.buf) > 8*r.baseSize:
		r.buf = make([]byte, r.baseSize) // release the memory of a large frame
		r.start = 0
		r.end = 0
	case have == len(r.buf):
		grown := make([]byte, min(2*have, prefixSize+MaxFrame))
		copy(grown, r.buf)
		r.buf = grown
	case r.start > 0 && isDrainedOrAtEnd:
		copy(r.buf, r.buf[r.start:r.end])
		r.start = 0
		r.end = have
	}

	n, err := r.r.Read(r.buf[r.end:])
	r.end += n
	switch {
	case n > 0:
		r.emptyReads = 0
		return // ignore an error that came with the bytes: we rely on the next read to return it again
	case err == nil:
		r.emptyReads++
		if r.emptyReads < 100 {
			return
		}
		err = io.ErrNoProgress
	}

	r.err = err
	if errors.Is(err, io.EOF) && have > 0 {
		r.err = fmt.Errorf("the connection ended inside a frame, after %d bytes: %w", have, io.ErrUnexpectedEOF)
		if guess := r.guessProtocol(r.buf[r.start:r.end]); guess != "" {
			r.err = fmt.Errorf("%w%s: %w", ErrMalformed, guess, r.err)
		}
	}
}

// guessProtocol returns a hint to add to an error if the peer seems to speak HTTP, TLS or SSH, and "" otherwise. Once
// the peer has sent a valid frame, we know that it speaks our protocol, so there is no hint after that.
func (r *Reader) guessProtocol(b []byte) string {
	if !r.nothingReturned || len(b) < 3 {
		return ""
	}

	s := string(b[:min(len(b), 8)])
	for _, verb := range []string{"GET ", "POST ", "PUT ", "HEAD ", "DELETE ", "OPTIONS ", "CONNECT "} {
		if strings.HasPrefix(s, verb) {
			return ": the peer sends HTTP requests, but this is the TCP port"
		}
	}

	isTLSRecord := (b[0] == 0x15 || b[0] == 0x16) && b[1] == 0x03 // an alert or a handshake
	switch {
	case strings.HasPrefix(s, "HTTP"):
		return ": the peer replies in HTTP; is this the HTTP port?"
	case isTLSRecord:
		return ": the peer speaks TLS, but this connection does not"
	case strings.HasPrefix(s, "SSH-"):
		return ": the peer speaks SSH"
	}
	return ""
}

// malformed wraps a decoding error in ErrMalformed, with the name of the protobuf message. It returns nil if err is
// nil.
func malformed(err error, message string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %s: %w", ErrMalformed, message, err)
}
