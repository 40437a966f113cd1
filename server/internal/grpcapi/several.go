package grpcapi

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/held"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// Limits of an append to several streams. The writer stores it in one step, while other writes wait.
const (
	maxSeveralBytes   = 32 << 20 // data, metadata, types and names
	maxSeveralRecords = 10_000
	maxSeveralStreams = 1000 // written or checked
	// maxSeveralNames bounds the names of the streams, counted for each record and check. The writer remembers each id
	// with such a name. It must have room for all of them, or it would not recognize a repeated append.
	maxSeveralNames = 2 << 20
)

func (s *Server) severalMethods() []method {
	if !s.kurrent() {
		return nil
	}
	const service, limit = "kurrentdb.protocol.v2.streams.StreamsService", maxSeveralBytes + 1<<20
	methods := []method{
		{service: service, name: "AppendSession", limit: limit, manyRequests: true, serve: severalMethod((*several).readSession, sessionConflict)},
		{service: service, name: "AppendRecords", limit: limit, serve: severalMethod((*several).readRecords, failedChecks)},
	}
	if s.Node.Dialect.NoAppendRecords {
		return methods[:1]
	}
	return methods
}

// several collects an append to several streams. It decodes one record at a time and checks the limits after each, so
// that a request cannot take much more memory than it has bytes.
type several struct {
	core.Several
	call    *call
	byName  map[string]int // the index of each part, by its name in upper case
	written []int          // the parts with events, in the order of their first ones

	size, names int
	recordBytes int              // what counts toward MaxAppendSize
	counted     int              // how much counts in call.Memory
	transfers   []*held.Transfer // they count it
}

// severalMethod returns the function of a method. read collects the append, and conflict describes failed parts.
func severalMethod(read func(*several) error, conflict func([]core.Part) error) func(*call) error {
	return func(c *call) error {
		if state, leader := c.Host.Role(); state != quorum.Master {
			return severalNotLeader(leader)
		}
		s := &several{call: c, byName: make(map[string]int)}
		defer s.eachTransfer((*held.Transfer).End)
		if err := read(s); err != nil {
			return err
		}
		s.eachTransfer((*held.Transfer).Received)
		outcome, err := c.Node.AppendSeveral(&s.Several)
		switch {
		case err != nil:
			return errShuttingDown
		case outcome.NotReady:
			_, leader := c.Host.Role()
			return severalNotLeader(leader)
		case outcome.Refusal != "":
			return severalNotStored(outcome.Refusal)
		case outcome.Answer.Result == messages.WrongExpectedVersion:
			return conflict(s.Parts)
		case outcome.Failed():
			return errSeveralTimeout
		}
		reply := &rpcpb.SeveralReply{Position: outcome.Answer.Commit}
		for _, i := range s.written {
			reply.Streams = append(reply.Streams, &rpcpb.StreamState{Stream: s.Parts[i].Stream, State: s.Parts[i].State})
		}
		s.eachTransfer((*held.Transfer).End) // a large reply may need the room
		s.Parts = nil
		c.forget()
		return c.queue(reply)
	}
}

func (s *several) eachTransfer(do func(*held.Transfer)) {
	for _, t := range s.transfers {
		do(t)
	}
}

// readSession reads the requests of AppendSession, one for each stream.
func (s *several) readSession() error {
	for {
		b, err := s.call.next()
		switch {
		case errors.Is(err, io.EOF) && len(s.Parts) == 0:
			return errEmptySession
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		if err := s.addSessionPart(b); err != nil {
			return err
		}
		s.eachTransfer((*held.Transfer).Advance)
	}
}

func (s *several) addSessionPart(b []byte) error {
	m, err := decodeSessionPart(b)
	if err != nil {
		return undecodable(err)
	}
	var wrong invalidFields
	wrong.checkStream("Stream.Stream", m.stream)
	wrong.addIf(m.expected < core.ExpectStreamExists || m.expected == core.ExpectInvalid, "ExpectedRevision",
		"Expected revision must be positive or one of the allowed constants: NoStream (-1), Any (-2) or Exists (-4).")
	wrong.addIf(!m.hasRecords, "Records", "Stream append request must contain at least one record")
	if len(wrong) > 0 {
		return wrong.status(nameSessionPart)
	}
	if _, known := s.byName[strings.ToUpper(m.stream)]; known {
		return alreadyInSession(m.stream)
	}
	if err := s.addPart(m.stream, m.expected); err != nil {
		return err
	}
	return eachField(b, 2, func(b []byte) error {
		r, err := decodeSeveralRecord(b)
		if err != nil {
			return undecodable(err)
		}
		r.data = bytes.Clone(r.data) // the next request overwrites this one
		return s.addRecord(len(s.Parts)-1, &r)
	})
}

// readRecords reads the request of AppendRecords. The checks become the first parts.
func (s *several) readRecords() error {
	b, err := s.call.next()
	if errors.Is(err, io.EOF) {
		return readFailure(err)
	}
	if err != nil {
		return err
	}
	s.counted = len(b) // the events refer to the request, which the call counts
	if err := eachField(b, 2, s.addCheck); err != nil {
		return err
	}
	if err := eachField(b, 1, s.addNamedRecord); err != nil {
		return err
	}
	if len(s.Order) == 0 {
		return invalidField(nameRecords, "Records", "Append records request must contain at least one record.")
	}
	for i := range s.Parts {
		if p := &s.Parts[i]; len(p.Events) == 0 && !s.call.Node.Access.Allowed(s.call.user, p.Stream, access.Read) {
			return severalDenied(s.call.user, "read", p.Stream)
		}
	}
	return nil
}

func (s *several) addCheck(b []byte) error {
	m, err := decodeCheck(b)
	if err != nil {
		return undecodable(err)
	}
	field := fmt.Sprintf("Checks[%d].", len(s.Parts))
	if m == nil {
		return invalidField(nameRecords, field+"TypeCase", "Each consistency check must specify a type.")
	}
	var wrong invalidFields
	wrong.checkStream(field+"StreamState.Stream.Stream", m.GetStream())
	state := m.GetState()
	wrong.addIf(state < core.ExpectHardDeleted || state == core.ExpectAny || state == core.ExpectInvalid, field+"StreamState.ExpectedState",
		"Expected state must be positive or one of the allowed constants: NoStream (-1), Exists (-4), Deleted (-5), or Tombstoned (-6). Any (-2) is not allowed.")
	_, known := s.byName[strings.ToUpper(m.GetStream())]
	wrong.addIf(known, "Checks", "Each stream can only appear once in consistency checks.")
	if len(wrong) > 0 {
		return wrong.status(nameRecords)
	}
	return s.addPart(m.GetStream(), state)
}

// addNamedRecord adds a record to the stream that it names.
func (s *several) addNamedRecord(b []byte) error {
	r, err := decodeSeveralRecord(b)
	if err != nil {
		return undecodable(err)
	}
	i, known := s.byName[strings.ToUpper(r.stream)]
	if known && s.Parts[i].Stream != r.stream { // a real server would store the events of both in the first one
		return invalidField(nameRecords, "Stream", fmt.Sprintf("The streams '%s' and '%s' differ only in case. Append to them in separate requests.",
			shortened(s.Parts[i].Stream), shortened(r.stream)))
	}
	if !known {
		var wrong invalidFields
		if wrong.checkStream("Stream", r.stream); len(wrong) > 0 {
			return wrong.status(nameRecords)
		}
		i = len(s.Parts)
		if err := s.addPart(r.stream, core.ExpectAny); err != nil {
			return err
		}
	}
	return s.addRecord(i, &r)
}

func (s *several) addPart(stream string, expected int64) error {
	if len(s.Parts) == maxSeveralStreams {
		return severalTooLarge("streams", len(s.Parts)+1, maxSeveralStreams)
	}
	s.byName[strings.ToUpper(stream)] = len(s.Parts)
	s.Parts = append(s.Parts, core.Part{Append: messages.Append{Stream: stream, Expected: expected}})
	return s.count(stream, 0)
}

func (s *several) addRecord(part int, r *severalRecord) error {
	p := &s.Parts[part]
	if len(p.Events) == 0 {
		if !s.call.Node.Access.Allowed(s.call.user, p.Stream, access.Write) {
			return severalDenied(s.call.user, "write", p.Stream)
		}
		s.written = append(s.written, part)
	}
	if len(s.Order) == maxSeveralRecords {
		return severalTooLarge("records", len(s.Order)+1, maxSeveralRecords)
	}
	e, err := r.event(s.call.Node.Dialect)
	if err != nil {
		return err
	}
	if size := core.EventSize(&e); size > core.MaxEventSize {
		return recordTooLarge(p.Stream, r.id, size, core.MaxEventSize)
	}
	if err := s.checkOptions(p.Stream, r); err != nil {
		return err
	}
	if err := s.count(p.Stream, len(e.Type)+len(e.Data)+len(e.Metadata)); err != nil {
		return err
	}
	p.Events, s.Order = append(p.Events, e), append(s.Order, part)
	return nil
}

// checkOptions counts a record toward MaxAppendEventSize and MaxAppendSize.
func (s *several) checkOptions(stream string, r *severalRecord) error {
	rules, size := s.call.Node.Dialect, r.size()
	switch s.recordBytes += size; {
	case rules.MaxAppendEventSize > 0 && size > rules.MaxAppendEventSize:
		return recordTooLarge(stream, r.id, size, rules.MaxAppendEventSize)
	case rules.MaxAppendSize > 0 && s.recordBytes > rules.MaxAppendSize:
		return severalTooLarge("bytes", s.recordBytes, rules.MaxAppendSize)
	}
	return nil
}

// count checks the limits for a name and so many further bytes, and waits until the server has memory for them.
func (s *several) count(stream string, size int) error {
	s.size, s.names = s.size+len(stream)+size, s.names+len(stream)
	const overhead = 256 // of an event or a part
	missing := s.size + overhead*(len(s.Order)+len(s.Parts)) - s.counted
	switch c := s.call; {
	case s.names > maxSeveralNames:
		return severalTooLarge("bytes in the stream names of its records and checks", s.names, maxSeveralNames)
	case s.size > maxSeveralBytes:
		return severalTooLarge("bytes", s.size, maxSeveralBytes)
	case missing > held.Block:
		missing = max(missing, min(s.counted/2, 1<<20)) // so that there are few transfers
		t, ok := c.Memory.BeginWithin(c.ctx.Done(), int64(missing), func() { _ = c.control.SetReadDeadline(past) })
		if !ok {
			return errNoMemory
		}
		s.transfers, s.counted = append(s.transfers, t), s.counted+missing
	}
	return nil
}

// eachField calls do for the embedded messages with a field number, until it returns an error.
func eachField(b []byte, number protowire.Number, do func([]byte) error) error {
	f := wire.Fields{Rest: b}
	for f.Next() {
		if f.Is(number, wire.Text) {
			if err := do(f.Bytes); err != nil {
				return err
			}
		}
	}
	return undecodable(f.Err)
}
