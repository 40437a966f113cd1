package tcpext

import (
	"math"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
)

// CloseCursor cancels the gRPC call that serves the pages of one read. It has no reply.
const CloseCursor messages.Command = 0xE2

// These are the numbers of our own extra protobuf fields in a read request. No server version uses these numbers.
const (
	fieldCursor     = 1001
	fieldAhead      = 1002
	fieldAnySize    = 1003
	fieldContinues  = 1004
	fieldOmitLast   = 1005
	fieldPreviousID = 1006
)

// fieldLastID is the protobuf field in which the reply to a PageRequest may carry the ID of the page's last event.
const fieldLastID = 1007

// PageRequest is a request for a page that is part of a longer read.
type PageRequest struct {
	messages.Request
	Part
}

// Part holds the fields that a PageRequest adds to an ordinary read request.
type Part struct {
	Cursor    int64 // identifies the read, and is the same for all its pages; 0 for none
	Ahead     int64 // how many events a new call may read after the page
	AnySize   bool  // the count of the request is only an upper limit, because the caller has not chosen it
	Continues bool  // the read has had earlier pages, so this one must come from the same node
	OmitLast  bool  // the caller does not need the last number of a stream that is not found, which costs another call
	// PreviousID is the ID of the last event of the previous page, as LastID returned it, or zero. If a node has this
	// event, it has the same history as the node that served that page.
	PreviousID uuid.UUID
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
	b = appendID(b, fieldPreviousID, m.PreviousID)
	if m.OmitLast {
		b = wire.AppendNumber(b, fieldOmitLast, 1)
	}
	return wire.AppendNumber(wire.AppendNumber(b, fieldCursor, m.Cursor), fieldAhead, m.Ahead), err
}

// CloseCursorRequest returns the request that cancels the gRPC call of a cursor.
func CloseCursorRequest(id int64) messages.Request {
	return messages.Raw(CloseCursor, wire.AppendNumber(nil, fieldCursor, id))
}

// ParsePart returns the fields of a PageRequest. ok is false for another request.
func ParsePart(body []byte) (p Part, ok bool) {
	for f := (wire.Fields{Rest: body}); f.Next(); {
		switch {
		case f.Is(fieldCursor, wire.Varint):
			p.Cursor = int64(f.Number)
			ok = true
		case f.Is(fieldAhead, wire.Varint):
			p.Ahead = min(max(int64(f.Number), 0), math.MaxInt32)
		case f.Is(fieldAnySize, wire.Varint):
			p.AnySize = true
		case f.Is(fieldContinues, wire.Varint):
			p.Continues = true
		case f.Is(fieldOmitLast, wire.Varint):
			p.OmitLast = true
		case f.Is(fieldPreviousID, wire.Text):
			copy(p.PreviousID[:], f.Bytes)
		}
	}
	return p, ok
}

// AppendLastID adds the ID of a page's last event to the reply to a PageRequest. The client needs it separately, as
// it asks for the next page before it decodes the events. id is zero if the next call should not reread that event.
func AppendLastID(b []byte, id uuid.UUID) []byte { return appendID(b, fieldLastID, id) }

// LastID returns the ID that AppendLastID has added to a reply, or zero.
func LastID(reply []byte) (id uuid.UUID) {
	for f := (wire.Fields{Rest: reply}); f.Next(); {
		if f.Is(fieldLastID, wire.Text) {
			copy(id[:], f.Bytes)
		}
	}
	return id
}

func appendID(b []byte, field protowire.Number, id uuid.UUID) []byte {
	if id == uuid.Nil {
		return b
	}
	return protowire.AppendBytes(protowire.AppendTag(b, field, wire.Text), id[:])
}

// AppendFilteredTail appends the fields that follow a filtered page's events. Unfiltered pages number them differently.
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
