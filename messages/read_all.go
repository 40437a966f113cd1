package messages

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// AllRead requests a page of $all, with ReadAllEventsForward or ReadAllEventsBackward.
type AllRead struct {
	Commit, Prepare int64 // the log position to read from; -1 in both is the end of the log
	Count           int32 // at most 4096
	ResolveLinks    bool
	RequireLeader   bool
	Backward        bool // selects the command, and is not part of the body
}

// Command implements Request.
func (m *AllRead) Command() Command {
	if m.Backward {
		return ReadAllEventsBackward
	}
	return ReadAllEventsForward
}

// AppendTo implements Request.
func (m *AllRead) AppendTo(b []byte) ([]byte, error) {
	b = wire.AppendInt(b, 1, m.Commit)
	b = wire.AppendInt(b, 2, m.Prepare)
	b = wire.AppendInt(b, 3, int64(m.Count))
	b = wire.AppendBool(b, 4, m.ResolveLinks)
	return wire.AppendBool(b, 5, m.RequireLeader), nil
}

// Decode decodes a request into m. The caller sets Backward according to the command.
func (m *AllRead) Decode(b []byte) error {
	*m = AllRead{Backward: m.Backward}

	f := wire.Fields{Rest: b}
	for f.Next() {
		switch {
		case f.Is(1, wire.Varint):
			m.Commit = int64(f.Number)
		case f.Is(2, wire.Varint):
			m.Prepare = int64(f.Number)
		case f.Is(3, wire.Varint):
			m.Count = int32(f.Number)
		case f.Is(4, wire.Varint):
			m.ResolveLinks = protowire.DecodeBool(f.Number)
		case f.Is(5, wire.Varint):
			m.RequireLeader = protowire.DecodeBool(f.Number)
		}
	}
	return malformed(f.Err, "ReadAllEvents")
}

// AllPage is the reply to an [AllRead] or a FilteredReadAllEvents. Like [StreamPage], it decodes its events lazily.
// Without a filter, an empty page marks the end of the log.
type AllPage struct {
	Commit, Prepare         int64 // position of the page
	NextCommit, NextPrepare int64 // position of the next page
	Result                  ReadAllResult
	Error                   string
	Count                   int // number of events

	Filtered    bool // set by the caller for the reply to a FilteredReadAllEvents, which has other field numbers
	EndOfStream bool // only in a filtered page, which may be empty before the end

	body   []byte         // the encoded page, from which events are decoded on demand
	record *ResolvedEvent // scratch space for iterating over events, kept to avoid an allocation per page
}

// Decode decodes a page. m refers to the memory of body.
func (m *AllPage) Decode(body []byte) error {
	*m = AllPage{body: body, record: m.record, Filtered: m.Filtered}

	f := wire.Fields{Rest: body}
	result := protowire.Number(6)
	if m.Filtered {
		result = 7
	}

	for f.Next() {
		switch {
		case f.Is(1, wire.Varint):
			m.Commit = int64(f.Number)
		case f.Is(2, wire.Varint):
			m.Prepare = int64(f.Number)
		case f.Is(3, wire.Text):
			m.Count++
		case f.Is(4, wire.Varint):
			m.NextCommit = int64(f.Number)
		case f.Is(5, wire.Varint):
			m.NextPrepare = int64(f.Number)
		case f.Is(result, wire.Varint):
			m.Result = ReadAllResult(f.Number)
		case f.Is(result+1, wire.Text):
			m.Error = string(f.Bytes)
		case m.Filtered && f.Is(6, wire.Varint):
			m.EndOfStream = protowire.DecodeBool(f.Number)
		}
	}
	return malformed(f.Err, "ReadAllEventsCompleted")
}

// Each calls yield with each event, until it returns false. The record is reused for the next event. Its slices refer
// to the body of the page.
func (m *AllPage) Each(names *Names, yield func(*ResolvedEvent) bool) error {
	return m.Events().each(&m.record, names, yield)
}

// Events returns an iterator over the events of the page.
func (m *AllPage) Events() Events {
	return Events{rest: m.body, key: 3<<3 | wire.Text, message: "ReadAllEventsCompleted"}
}

// AppendHead appends the fields before the events. The caller then appends the events, with AppendResolved as field 3.
func (m *AllPage) AppendHead(b []byte) []byte {
	b = wire.AppendInt(b, 1, m.Commit)
	return wire.AppendInt(b, 2, m.Prepare)
}

// AppendTo appends the fields that follow the events. Like a real server, it omits a successful result and an empty
// error text. It always encodes an unfiltered page, whatever the value of Filtered.
func (m *AllPage) AppendTo(b []byte) []byte {
	b = wire.AppendInt(b, 4, m.NextCommit)
	b = wire.AppendInt(b, 5, m.NextPrepare)
	if m.Result != ReadAllSuccess {
		b = wire.AppendInt(b, 6, int64(m.Result))
	}
	if m.Error != "" {
		b = wire.AppendString(b, 7, m.Error)
	}
	return b
}
