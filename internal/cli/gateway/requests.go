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
	maxAppend  = 17 << 20  // bytes of the frame of an append. The largest event of a server fits
	maxRequest = 128 << 10 // bytes of each other frame
	maxEvents  = 100_000   // of an append. An empty event has 2 bytes in a frame, and about 100 in memory
)

// The parts of a frame before its credentials and its body.
const (
	prefixSize = 4
	headSize   = prefixSize + 2 + len(messages.ID{})
)

// head is the beginning of a frame.
type head struct {
	command messages.Command
	flags   byte
	id      messages.ID
	size    int // of the rest
}

const flagCredentials = 0x01

// Read gives the bridge the requests of the client, one at a time. So the bridge has begun to serve all earlier
// requests when the session checks the next one.
func (s *session) Read(b []byte) (int, error) {
	for len(s.unread) == 0 {
		if s.unread = nil; cap(s.request) > maxRequest {
			s.request = nil
		}
		if err := s.readRequest(); s.ctx.Err() != nil && len(s.unread) == 0 {
			_, _ = io.Copy(io.Discard, s.in) // until drain or the client closes the connection
			return 0, context.Cause(s.ctx)
		} else if err != nil {
			return 0, err
		}
	}
	n := copy(b, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// peekHead waits for the head of the next frame, and leaves it in s.in.
func (s *session) peekHead() (head, error) {
	b, err := s.in.Peek(prefixSize)
	if err != nil {
		return head{}, err
	}
	size := int64(binary.LittleEndian.Uint32(b)) + prefixSize - int64(headSize)
	if size < 0 || size > messages.MaxFrame {
		b, _ = s.in.Peek(s.in.Buffered())
		_, err = messages.NewReader(bytes.NewReader(b), 0).Next() // its error names the protocol that the client seems to use
		return head{}, err
	}
	if b, err = s.in.Peek(headSize); err != nil {
		return head{}, err
	}
	return head{messages.Command(b[prefixSize]), b[prefixSize+1], messages.ID(b[prefixSize+2:]), int(size)}, nil
}

// readRequest reads a frame. It answers the frame itself, or leaves it in s.unread for the bridge.
func (s *session) readRequest() error {
	h, err := s.peekHead()
	if err != nil {
		return err
	}
	_, _ = s.in.Discard(headSize) // the bytes are in the buffer
	id, limit := h.id, maxRequest
	if h.command == messages.WriteEvents {
		limit = maxAppend
	}
	if h.size > limit { // the connection stays open, or the client would send the request again
		if _, err := s.in.Discard(h.size); err != nil {
			return err
		}
		return s.refuse(h.id, tcpext.TooLarge.Text(fmt.Sprintf("%s is %d bytes long, but the gateway allows at most %d", h.command, h.size, limit)))
	}
	if isDelete := h.command == messages.DeleteStream; isDelete || h.command == messages.WriteEvents {
		if id, err = s.appends.add(s.ctx, h.id, h.size, isDelete); err != nil {
			return err
		}
	}
	f, err := s.readRest(h, id)
	passes := false
	if err == nil && s.ctx.Err() == nil { // after add, so that drain waits for each append that passes
		passes, err = s.check(h.id, &f)
	}
	if passes {
		s.unread = s.request
	} else {
		s.appends.release(id)
	}
	return err
}

// readRest reads a frame into s.request, with the correlation id for the bridge.
//
// A frame without credentials gets those of the last Authenticate, as on a server: at once, and also if they are wrong.
// Otherwise a client with a wrong password would go on as an anonymous one.
func (s *session) readRest(h head, id messages.ID) (messages.Frame, error) {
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
	s.request, _ = messages.EndFrame(b, 0) // maxAppend is far below the limit
	return messages.ParseFrame(s.request[prefixSize:])
}

// check reports whether the bridge gets a request. If not, it answers the request. id is the one of the client.
func (s *session) check(id messages.ID, f *messages.Frame) (passes bool, err error) {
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
			s.wide.Store(m.GetVersion() != 0)
		}
	case f.Command == messages.WriteEvents && countEvents(f.Body) > maxEvents:
		return false, s.refuse(id, tcpext.TooLarge.Text(fmt.Sprintf("the gateway allows at most %d events in an append", maxEvents)))
	case f.Command == messages.TransactionStart: // the bridge refuses it
		s.logRefusal(tcpext.Unsupported.Text("transactions"))
	case !s.bridge.HasCapacityFor(f.Command, s.g.cfg.MaxSubscriptions):
		return false, s.refuse(id, fmt.Sprintf("the gateway allows at most %d subscriptions per connection; raise --max-subscriptions", s.g.cfg.MaxSubscriptions))
	}
	return true, nil
}

func countEvents(body []byte) (n int) {
	for f := (wire.Fields{Rest: body}); f.Next(); {
		if f.Is(3, wire.Text) {
			n++
		}
	}
	return n
}

// refuse answers a request that is beyond a limit.
func (s *session) refuse(id messages.ID, reason string) error {
	s.logRefusal(reason)
	return s.send(id, messages.BadRequest, reason)
}

func (s *session) logRefusal(reason string) {
	s.g.warn(s.ctx, "request refused", slog.String("client", s.RemoteAddr().String()), slog.String("reason", reason))
}
