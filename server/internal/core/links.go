package core

import (
	"bytes"
	"errors"
	"strconv"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TypeLink is the type of events that are links to other events.
const TypeLink = "$>"

// Resolved is an event as it is delivered to a client that may want links resolved.
type Resolved struct {
	Event []byte // the target of a link, nil if there is none to read; for any other event, the event itself
	Link  []byte // the link, nil if the event is not a link
	// Target is the stream that the link points to, whether or not the event exists. It is "" if the event is not a
	// link or the link names no stream.
	Target string
	// TargetAt is the position of Event if there is a link to it.
	TargetAt store.Position
}

// IsLink reports whether reads and projections treat an event as a link. From 5.0 on its data must begin with a number.
func (d *Rules) IsLink(r *store.Record) bool {
	return r.Type == TypeLink && (d.Generation < Generation50 || beginsWithNumber(EventData(r.Encoded)))
}

// resolve looks up the event that r links to, or returns r itself if it is not a link. It follows only one link, never
// a chain. A target that is deleted, truncated or expired counts as missing.
func (v View) resolve(r *store.Record) (Resolved, error) {
	if !v.dialect.IsLink(r) {
		return Resolved{Event: r.Encoded}, nil
	}

	target, stream, err := v.Follow(r)
	out := Resolved{Link: r.Encoded, Target: stream}
	if target != nil {
		out.Event = target.Encoded
		out.TargetAt = target.Position()
	}
	return out, err
}

// Follow returns the target of a link, nil if there is none, and the stream that the link names.
func (v View) Follow(r *store.Record) (target *store.Record, stream string, err error) {
	number, stream, ok := ParseLink(EventData(r.Encoded))
	if !ok {
		return nil, "", nil
	}
	if number < -1 {
		return nil, stream, nil
	}

	_, target, err = v.Event(stream, number)
	if errors.As(err, new(ReadError)) {
		err = nil
	}
	return target, stream, err
}

// beginsWithNumber reports whether link data starts with a valid event number, followed by "@" or by nothing.
func beginsWithNumber(data []byte) bool {
	n, _, _ := bytes.Cut(data, []byte("@"))
	_, err := parseLinkNumber(n)
	return err == nil
}

// parseLinkNumber parses the event number in a link. Like .NET, it accepts a sign, surrounding whitespace and trailing
// NUL bytes.
func parseLinkNumber(n []byte) (int64, error) {
	n = bytes.Trim(bytes.TrimRight(n, "\x00"), "\t\n\v\f\r ")
	return strconv.ParseInt(string(n), 10, 64)
}

// ParseLink reads the data of a link, NUMBER@STREAM. The name of the stream may contain further @.
func ParseLink(data []byte) (number int64, stream string, ok bool) {
	n, name, ok := bytes.Cut(data, []byte("@"))
	if !ok || len(name) == 0 {
		return 0, "", false
	}
	number, err := parseLinkNumber(n)
	return number, dotnet.DecodeUTF8(string(name)), err == nil
}

// EventData returns the data of an encoded event without decoding the other fields.
func EventData(encoded []byte) []byte { return wire.FindText(encoded, 7) }

// EventForSubscription returns an event as a subscriber receives it. It takes the same arguments as EventFor. From 5.0
// on, a subscription that resolves links treats any event of type "$>" as a link, even if its data is malformed.
func (v View) EventForSubscription(r *store.Record, follow, narrow bool) (Resolved, error) {
	out, err := v.EventFor(r, follow, narrow)
	if follow && r.Type == TypeLink && out.Link == nil && v.dialect.Generation >= Generation50 {
		out = Resolved{Link: out.Event}
	}
	return out, err
}

// EventFor returns an event as a client gets it. follow says whether links are resolved, narrow whether the client has
// 32-bit event numbers.
func (v View) EventFor(r *store.Record, follow, narrow bool) (Resolved, error) {
	if follow && r.Type == TypeLink {
		return v.resolve(r)
	}
	return Resolved{Event: EncodedFor(r, narrow)}, nil
}

// EncodedMessage returns the event and the link that a group's consumer receives, as EncodedFor encodes them. event is
// nil for a resolved link without a target, and link is nil if no link was resolved.
func EncodedMessage(e *groups.Event, narrow bool) (event, link []byte) {
	if !e.Followed {
		return EncodedFor(e.Record, narrow), nil
	}

	if e.Target != nil {
		event = EncodedFor(e.Target, narrow)
	}
	return event, EncodedFor(e.Record, narrow)
}

// EncodedFor returns the encoded event to send to a client. narrow means that the client uses 32-bit event numbers. A
// tombstone's number does not fit in 32 bits, so for such a client it is replaced with the 32-bit equivalent.
func EncodedFor(r *store.Record, narrow bool) []byte {
	if !narrow || r.Number != messages.DeletedNumber {
		return r.Encoded
	}

	var e messages.EventRecord
	if err := e.Decode(r.Encoded, nil); err != nil {
		return r.Encoded
	}
	e.Number = messages.DeletedNumber32
	return e.AppendTo(nil)
}
