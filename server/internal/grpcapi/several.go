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

// These limits keep a multi-stream append small, because all other writes wait while it is being stored.
const (
	maxSeveralBytes   = 32 << 20 // per multi-stream append, counting data, metadata, event types and stream names
	maxSeveralRecords = 10_000
	maxSeveralStreams = 1000 // per append, including streams whose version it checks without writing to them

	// maxSeveralNames limits the total bytes of stream names in one append, counting a name each time that it is used.
	// To detect retries, the server caches each event ID with its stream name. The whole append must fit in that cache.
	maxSeveralNames = 2 << 20
)

func (s *Server) severalMethods() []method {
	if !s.kurrent() {
		return nil
	}

	const service, limit = "kurrentdb.protocol.v2.streams.StreamsService", maxSeveralBytes + 1<<20
	methods := []method{
		{service: service, name: "AppendSession", limit: limit, clientStreaming: true, serve: severalMethod((*severalAppend).readSession, sessionConflict)},
		{service: service, name: "AppendRecords", limit: limit, serve: severalMethod((*severalAppend).readRecords, failedChecks)},
	}
	if s.Node.Dialect.NoAppendRecords {
		return methods[:1]
	}
	return methods
}

// severalAppend builds an atomic multi-stream append from the client's requests. It checks the limits after decoding
// each record, so a request cannot use much more memory than its own size.
type severalAppend struct {
	core.Several
	call    *call
	byName  map[string]int // maps each upper-cased stream name to its index in Parts
	written []int          // the streams that get events, as indexes into Parts, in order of first write

	size, nameBytes int
	recordBytes     int              // the bytes counted toward the MaxAppendSize setting so far
	reserved        int              // the number of bytes reserved in the server's memory budget
	transfers       []*held.Transfer // the memory reservations made for this append
}

// severalMethod builds the gRPC handler for a multi-stream append. read receives the client's requests, and conflict
// builds the error if a stream is not in the expected state.
func severalMethod(read func(*severalAppend) error, conflict func([]core.Part) error) func(*call) error {
	return func(c *call) error {
		if state, leader := c.Host.Role(); state != quorum.Master {
			return severalNotLeader(leader)
		}

		s := &severalAppend{call: c, byName: make(map[string]int)}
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
		case outcome.Rejection != "":
			return severalNotStored(outcome.Rejection)
		case outcome.Answer.Result == messages.WrongExpectedVersion:
			return conflict(s.Parts)
		case outcome.Failed():
			return errSeveralTimeout
		}

		reply := &rpcpb.SeveralReply{Position: outcome.Answer.Commit}
		for _, i := range s.written {
			reply.Streams = append(reply.Streams, &rpcpb.StreamState{Stream: s.Parts[i].Stream, State: s.Parts[i].State})
		}

		// Return the append's memory to the server's budget first. Otherwise, a large reply might have to wait for it.
		s.eachTransfer((*held.Transfer).End)
		s.Parts = nil
		c.releaseRequest()
		return c.queue(reply)
	}
}

func (s *severalAppend) eachTransfer(do func(*held.Transfer)) {
	for _, t := range s.transfers {
		do(t)
	}
}

// readSession reads all requests of an AppendSession call. Each request has the records for one stream.
func (s *severalAppend) readSession() error {
	for {
		b, err := s.call.nextRequest()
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

func (s *severalAppend) addSessionPart(b []byte) error {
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
		r.data = bytes.Clone(r.data) // the next request overwrites the buffer
		return s.addRecord(len(s.Parts)-1, &r)
	})
}

// readRecords reads the single request of an AppendRecords call.
func (s *severalAppend) readRecords() error {
	b, err := s.call.nextRequest()
	if errors.Is(err, io.EOF) {
		return readFailure(err)
	}
	if err != nil {
		return err
	}
	s.reserved = len(b) // nextRequest has already reserved these bytes, so don't reserve them again

	// Add the consistency checks first, so that each check has the same index in s.Parts as in the request.
	if err := eachField(b, 2, s.addCheck); err != nil {
		return err
	}
	if err := eachField(b, 1, s.addNamedRecord); err != nil {
		return err
	}
	if len(s.Order) == 0 {
		return invalidField(nameRecords, "Records", "Append records request must contain at least one record.")
	}

	// Checking a stream without writing to it requires permission to read it.
	for i := range s.Parts {
		if p := &s.Parts[i]; len(p.Events) == 0 && !s.call.Node.Access.Allowed(s.call.user, p.Stream, access.Read) {
			return severalDenied(s.call.user, "read", p.Stream)
		}
	}
	return nil
}

func (s *severalAppend) addCheck(b []byte) error {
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

// addNamedRecord decodes one record of an AppendRecords request, and adds it to the events for its stream.
func (s *severalAppend) addNamedRecord(b []byte) error {
	r, err := decodeSeveralRecord(b)
	if err != nil {
		return undecodable(err)
	}

	// Reject an append to two streams whose names differ only in case, such as "Foo" and "foo". KurrentDB would
	// silently put all of their events into one stream.
	i, known := s.byName[strings.ToUpper(r.stream)]
	if known && s.Parts[i].Stream != r.stream {
		return invalidField(nameRecords, "Stream", fmt.Sprintf("The streams '%s' and '%s' differ only in case. Append to them in separate requests.",
			shortened(s.Parts[i].Stream), shortened(r.stream)))
	}

	if !known {
		var wrong invalidFields
		wrong.checkStream("Stream", r.stream)
		if len(wrong) > 0 {
			return wrong.status(nameRecords)
		}
		i = len(s.Parts)
		if err := s.addPart(r.stream, core.ExpectAny); err != nil {
			return err
		}
	}

	return s.addRecord(i, &r)
}

func (s *severalAppend) addPart(stream string, expected int64) error {
	if len(s.Parts) == maxSeveralStreams {
		return severalTooLarge("streams", len(s.Parts)+1, maxSeveralStreams)
	}
	s.byName[strings.ToUpper(stream)] = len(s.Parts)
	s.Parts = append(s.Parts, core.Part{Append: messages.Append{Stream: stream, Expected: expected}})
	return s.addSize(stream, 0)
}

func (s *severalAppend) addRecord(part int, r *severalRecord) error {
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
	if err := s.checkSizeSettings(p.Stream, r); err != nil {
		return err
	}
	if err := s.addSize(p.Stream, len(e.Type)+len(e.Data)+len(e.Metadata)); err != nil {
		return err
	}

	p.Events = append(p.Events, e)
	s.Order = append(s.Order, part)
	return nil
}

// checkSizeSettings adds a record's size to the running total, and enforces the MaxAppendEventSize and MaxAppendSize
// settings.
func (s *severalAppend) checkSizeSettings(stream string, r *severalRecord) error {
	rules, size := s.call.Node.Dialect, r.size()
	s.recordBytes += size
	switch {
	case rules.MaxAppendEventSize > 0 && size > rules.MaxAppendEventSize:
		return recordTooLarge(stream, r.id, size, rules.MaxAppendEventSize)
	case rules.MaxAppendSize > 0 && s.recordBytes > rules.MaxAppendSize:
		return severalTooLarge("bytes", s.recordBytes, rules.MaxAppendSize)
	}
	return nil
}

// addSize counts an item toward the append's size limits, and fails if one is exceeded. The item's bytes are size plus
// the length of its stream name. For a large append, it also reserves memory, and waits if none is available.
func (s *severalAppend) addSize(stream string, size int) error {
	s.size += len(stream) + size
	s.nameBytes += len(stream)
	const overhead = 256 // the estimated extra memory for each event and each stream
	missing := s.size + overhead*(len(s.Order)+len(s.Parts)) - s.reserved

	switch c := s.call; {
	case s.nameBytes > maxSeveralNames:
		return severalTooLarge("bytes in the stream names of its records and checks", s.nameBytes, maxSeveralNames)
	case s.size > maxSeveralBytes:
		return severalTooLarge("bytes", s.size, maxSeveralBytes)
	case missing > held.Block:
		missing = max(missing, min(s.reserved/2, 1<<20)) // reserve ahead, to keep the number of reservations small
		t, ok := c.Memory.BeginWithin(c.ctx.Done(), int64(missing), func() { _ = c.control.SetReadDeadline(expiredDeadline) })
		if !ok {
			return errNoMemory
		}
		s.transfers = append(s.transfers, t)
		s.reserved += missing
	}
	return nil
}

// eachField calls do for each embedded message in b that has the given protobuf field number. It stops at the first
// error.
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
