package gateway

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

const (
	maxAppend  = 17 << 20  // the byte limit for an append request, enough for the largest event that servers accept
	maxRequest = 128 << 10 // the byte limit for any request other than an append
	maxEvents  = 100_000   // the event limit for an append; even an empty 2-byte event uses about 100 bytes of memory
)

// A frame starts with a fixed-size header: a length prefix, a command byte, a flags byte and a correlation ID.
const (
	prefixSize = 4
	headSize   = prefixSize + 2 + len(messages.ID{})
)

// head is a decoded frame header. It lets us check a request's size before reading the request into memory.
type head struct {
	command messages.Command
	flags   byte
	id      messages.ID
	size    int // the number of bytes that follow the header
}

const flagCredentials = 0x01

// Read passes the client's requests to the bridge, never more than one per call. This way, the bridge has started every
// earlier request by the time we check the next request against the limits.
func (s *session) Read(b []byte) (int, error) {
	for len(s.unread) == 0 {
		s.unread = nil
		if cap(s.request) > maxRequest {
			s.request = nil
		}
		err := s.readRequest()
		if s.ctx.Err() != nil && len(s.unread) == 0 {
			_, _ = io.Copy(io.Discard, s.in) // discard further requests until either side closes the connection
			return 0, context.Cause(s.ctx)
		}
		if err != nil {
			return 0, err
		}
	}

	n := copy(b, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// peekHead waits for the header of the next frame, and decodes it without consuming it.
func (s *session) peekHead() (head, error) {
	b, err := s.in.Peek(prefixSize)
	if err != nil {
		return head{}, err
	}

	size := int64(binary.LittleEndian.Uint32(b)) + prefixSize - int64(headSize)
	if size < 0 || size > messages.MaxFrame {
		b, _ = s.in.Peek(s.in.Buffered())
		// The length is invalid. Use the frame parser's error, which names the protocol that the client seems to speak.
		_, err = messages.NewReader(bytes.NewReader(b), 0).Next()
		return head{}, err
	}

	if b, err = s.in.Peek(headSize); err != nil {
		return head{}, err
	}
	return head{messages.Command(b[prefixSize]), b[prefixSize+1], messages.ID(b[prefixSize+2:]), int(size)}, nil
}

// readRequest reads one request from the client. It either queues it in s.unread to be forwarded, or rejects it.
func (s *session) readRequest() error {
	h, err := s.peekHead()
	if err != nil {
		return err
	}
	_, _ = s.in.Discard(headSize) // cannot fail, because the header is already buffered

	id, limit := h.id, maxRequest
	if h.command == messages.WriteEvents {
		limit = maxAppend
	}
	// Skip an oversized request and reply with an error. If we disconnected, the client would just resend it.
	if h.size > limit {
		if _, err := s.in.Discard(h.size); err != nil {
			return err
		}
		return s.reject(h.id, tcpext.TooLarge.Text(fmt.Sprintf("%s is %d bytes long, but the gateway allows at most %d", h.command, h.size, limit)))
	}

	if isDelete := h.command == messages.DeleteStream; isDelete || h.command == messages.WriteEvents {
		if id, err = s.appends.add(s.ctx, h.id, h.size, isDelete); err != nil {
			return err
		}
	}

	f, err := s.readRest(h, id)
	forward := false
	// Check for shutdown only now that an append has been added to s.appends. A shutdown waits only for the appends
	// listed there, so it could otherwise close the connection before this one is answered.
	if err == nil && s.ctx.Err() == nil {
		forward, err = s.check(h.id, &f)
	}
	if forward {
		s.unread = s.request
	} else {
		s.appends.release(id)
	}
	return err
}

// readRest reads the part of a frame that follows header h. It rebuilds the whole frame in s.request, with id as the
// correlation ID.
func (s *session) readRest(h head, id messages.ID) (messages.Frame, error) {
	// If the request has no credentials, add those from the client's last login, as a real server does. Do so even if
	// they were wrong. Otherwise, a client with a wrong password would carry on as an anonymous user.
	var login []byte
	if h.flags&flagCredentials == 0 && h.command != messages.Authenticate {
		login = s.login
	}

	b := messages.AppendFrameStart(s.request[:0], h.command, id, login)
	b[prefixSize+1] |= h.flags
	start := len(b)
	b = slices.Grow(b, h.size)[:start+h.size]
	if _, err := io.ReadFull(s.in, b[start:]); err != nil {
		return messages.Frame{}, fmt.Errorf("read the rest of %s: %w", h.command, err)
	}

	s.request, _ = messages.EndFrame(b, 0) // cannot fail: our size limits are far below the protocol's
	return messages.ParseFrame(s.request[prefixSize:])
}

// check reports whether request f may be forwarded. If not, check has already sent the client an error reply with the
// given id, or it returns an error, which closes the connection.
func (s *session) check(id messages.ID, f *messages.Frame) (forward bool, err error) {
	switch {
	case f.Trusted:
		return false, errors.New("the client sent a trusted write, which only nodes may send")
	case f.Command == messages.Authenticate && !f.HasCredentials:
		return false, s.send(id, messages.NotAuthenticated, "No user credentials provided.")
	case f.Command == messages.Authenticate:
		s.login = slices.Clone(s.request[headSize : len(s.request)-len(f.Body)])
	case f.Command == messages.IdentifyClient:
		var m pb.IdentifyClient
		if (messages.Reply{Command: f.Command, Body: f.Body}).Unmarshal(&m) == nil {
			s.uses64BitNumbers.Store(m.GetVersion() != 0)
		}
	case f.Command == messages.WriteEvents && countEvents(f.Body) > maxEvents:
		return false, s.reject(id, tcpext.TooLarge.Text(fmt.Sprintf("the gateway allows at most %d events in an append", maxEvents)))
	case f.Command == messages.TransactionStart: // unsupported; only log it, because the bridge sends the error reply
		s.logRejection(tcpext.Unsupported.Text("transactions"))
	case !s.bridge.HasCapacityFor(f.Command, s.g.cfg.MaxSubscriptions):
		return false, s.reject(id, fmt.Sprintf("the gateway allows at most %d subscriptions per connection; raise --max-subscriptions", s.g.cfg.MaxSubscriptions))
	}
	return true, nil
}

// countEvents counts the events in an encoded append request without decoding them.
func countEvents(body []byte) (n int) {
	for f := (wire.Fields{Rest: body}); f.Next(); {
		if f.Is(3, wire.Text) {
			n++
		}
	}
	return n
}

// reject logs that a request exceeds one of the gateway's limits, and sends the client a BadRequest reply.
func (s *session) reject(id messages.ID, reason string) error {
	s.logRejection(reason)
	return s.send(id, messages.BadRequest, reason)
}

func (s *session) logRejection(reason string) {
	s.g.warn(s.ctx, "request refused", slog.String("client", s.RemoteAddr().String()), slog.String("reason", reason))
}
