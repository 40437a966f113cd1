package tcpext

import (
	"math"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
)

// CloseCursor ends the gRPC call of a cursor. It has no reply.
const CloseCursor messages.Command = 0xE2

// The fields of a Part. No version of the TCP protocol has them.
const (
	fieldCursor    = 1001
	fieldAhead     = 1002
	fieldAnySize   = 1003
	fieldContinues = 1004
	fieldOmitLast  = 1005
)

// PageRequest is a request for a page that is part of a longer read.
type PageRequest struct {
	messages.Request
	Part
}

// Part has the further fields of a PageRequest.
type Part struct {
	Cursor    int64 // the same for all pages of the read, or 0 for none
	Ahead     int64 // how many events a new call may read after the page
	AnySize   bool  // the count of the request is only an upper limit, because the caller has not chosen it
	Continues bool  // the read has had earlier pages, so this one must come from the same node
	OmitLast  bool  // the caller does not need the last number of a stream that is not found, which costs another call
}

// AppendTo implements messages.Request.
func (m *PageRequest) AppendTo(b []byte) ([]byte, error) {
	b, err := m.Request.AppendTo(b)
	if m.AnySize {
		b = wire.AppendNumber(b, fieldAnySize, 1)
	}
	if m.Continues {
		b = wire.AppendNumber(b, fieldContinues, 1)
	}
	if m.OmitLast {
		b = wire.AppendNumber(b, fieldOmitLast, 1)
	}
	return wire.AppendNumber(wire.AppendNumber(b, fieldCursor, m.Cursor), fieldAhead, m.Ahead), err
}

// CloseCursorRequest returns the request that ends the call of a cursor.
func CloseCursorRequest(id int64) messages.Request {
	return messages.Raw(CloseCursor, wire.AppendNumber(nil, fieldCursor, id))
}

// ParsePart returns the fields of a PageRequest. ok is false for another request.
func ParsePart(body []byte) (p Part, ok bool) {
	for f := (wire.Fields{Rest: body}); f.Next(); {
		switch {
		case f.Is(fieldCursor, wire.Varint):
			p.Cursor, ok = int64(f.Number), true
		case f.Is(fieldAhead, wire.Varint):
			p.Ahead = min(max(int64(f.Number), 0), math.MaxInt32)
		case f.Is(fieldAnySize, wire.Varint):
			p.AnySize = true
		case f.Is(fieldContinues, wire.Varint):
			p.Continues = true
		case f.Is(fieldOmitLast, wire.Varint):
			p.OmitLast = true
		}
	}
	return p, ok
}

// AppendFilteredTail appends the fields that follow the events of a filtered page. They have other numbers than those of
// AllPage.AppendTo.
func AppendFilteredTail(b []byte, page *messages.AllPage) []byte {
	b = wire.AppendInt(b, 4, page.NextCommit)
	b = wire.AppendInt(b, 5, page.NextPrepare)
	b = wire.AppendBool(b, 6, page.EndOfStream)
	if page.Result != messages.ReadAllSuccess {
		b = wire.AppendInt(b, 7, int64(page.Result))
	}
	if page.Error != "" {
		b = wire.AppendString(b, 8, page.Error)
	}
	return b
}
