package canned

import (
	"bytes"
	"encoding/binary"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
)

// replies has the encoded frames of all replies. Only their correlation IDs are still missing.
type replies struct {
	small [256][]byte // by the command of the request; nil for BadRequest
	bad   []byte

	events run // the events of the stream, as a page contains them
	pushed run // the same events, each in the frame that a group delivers
}

// run has several pieces of memory, one after the other.
type run struct {
	bytes  []byte
	starts []int // where each piece begins, and then the end of the last one
}

func (r *run) end() { r.starts = append(r.starts, len(r.bytes)) }

func (r *run) len() int { return len(r.starts) - 1 }

func (r *run) slice(from, to int) []byte { return r.bytes[r.starts[from]:r.starts[to]] }

// Config describes the events of the server. Every stream has the same events. The data of an event begins with its
// number, in 8 bytes and little-endian, and continues with the letter x. Its ID begins with its number plus 1, in 4
// bytes and big-endian, and continues with zeros.
type Config struct {
	CountEvents bool // of appends, for Server.Appended. A client can send several appends in one request

	Events    int // number of events in a stream
	EventSize int // bytes of data in each event
}

func newReplies(cfg Config) (*replies, error) {
	a := new(replies)
	for request, reply := range map[messages.Command]messages.Command{
		messages.HeartbeatRequest: messages.HeartbeatResponse,
		messages.IdentifyClient:   messages.ClientIdentified,
		messages.Authenticate:     messages.Authenticated,
	} {
		if err := a.add(request, messages.Raw(reply, nil)); err != nil {
			return nil, err
		}
	}
	success, err := (&messages.AppendCompleted{HasPosition: true, HasCurrent: true}).AppendTo(nil)
	if err != nil {
		return nil, err
	}
	if err := a.add(messages.WriteEvents, messages.Raw(messages.WriteEventsCompleted, success)); err != nil {
		return nil, err
	}
	if err := a.encodeEvents(cfg); err != nil {
		return nil, err
	}
	a.bad, err = frame(messages.Raw(messages.BadRequest, []byte("not supported by the canned server")))
	return a, err
}

func (a *replies) add(request messages.Command, reply messages.Request) (err error) {
	a.small[request], err = frame(reply)
	return err
}

func frame(r messages.Request) ([]byte, error) {
	return messages.AppendFrame(nil, messages.ID{}, nil, r)
}

// encodeEvents encodes the events.
func (a *replies) encodeEvents(cfg Config) error {
	event := messages.EventRecord{
		Stream: "page", Type: "happened", ContentType: 1, MetadataType: 1,
		Data: bytes.Repeat([]byte("x"), cfg.EventSize), Created: 1, CreatedEpoch: 1,
	}
	var number [8]byte
	a.events.end()
	a.pushed.end()
	for n := range cfg.Events {
		binary.LittleEndian.PutUint64(number[:], uint64(n))
		copy(event.Data, number[:])
		event.Number, event.ID = int64(n), uuid.UUID{}
		binary.BigEndian.PutUint32(event.ID[:], uint32(n)+1)
		record := event.AppendTo(nil)
		a.events.bytes = messages.AppendIndexed(a.events.bytes, 1, record, nil)
		a.events.end()
		push, err := frame(messages.Raw(messages.PersistentSubscriptionStreamEventAppeared, messages.AppendPersistentEvent(nil, record, nil, 0)))
		if err != nil {
			return err
		}
		a.pushed.bytes = append(a.pushed.bytes, push...)
		a.pushed.end()
	}
	return nil
}

// page returns the body of a page in two parts: the events, which are not copied, and the fields after them, which are
// appended to b.
func (a *replies) page(b []byte, from int64, count int32) (events, rest []byte) {
	last := int64(a.events.len() - 1)
	first := min(max(from, 0), last+1)
	next := min(first+int64(max(count, 0)), last+1)
	p := messages.StreamPage{Next: next, Last: last, EndOfStream: next > last, LastCommit: 1}
	return a.events.slice(int(first), int(next)), p.AppendTo(b)
}
