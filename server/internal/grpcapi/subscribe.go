package grpcapi

import (
	"cmp"
	"errors"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// readCursor tracks a subscription's position in a stream, the log or an index, and reads events from there.
type readCursor interface {
	// begin moves the cursor to the start position that the client requested.
	begin() error
	// step adds the next events to the send buffer, along with any checkpoint or caught-up notice.
	step() error
}

// subscribe runs a subscription until it fails or is canceled. The same cursor reads both old and new events, so no
// event can be lost or repeated when the subscription catches up.
func (r *readCall) subscribe(s readCursor) error {
	// Start watching before taking the snapshot of the log. That way, every commit is either in the snapshot or
	// triggers the signal.
	signal, stop := r.watchers.watch(r.stream)
	defer stop()

	if err := r.beginStep(); err != nil {
		return err
	}
	if err := s.begin(); err != nil {
		return err
	}

	confirmation := &rpcpb.ReadReply_Confirmation{Id: uuid.NewString()}
	if err := r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_Confirmation_{Confirmation: confirmation}}); err != nil {
		return err
	}

	for {
		if err := s.step(); err != nil {
			return err
		}
		if err := r.nextStep(signal); err != nil {
			return err
		}
	}
}

// streamCursor tracks a subscription to a single stream. Stream metadata, such as $maxCount, affects only where the
// subscription starts. From there on it delivers every stored event.
type streamCursor struct {
	*readCall
	passed int64 // all events up to this number have been sent or skipped
	last   int64 // the number of the last event that the client has, or -1 if it has none
	// missing is true until the stream exists, if we imitate EventStoreDB 23.10. That version does not tell a client
	// that it has caught up with a nonexistent stream.
	missing bool
}

func (s *streamCursor) begin() error {
	info, err := s.reader.Info(s.stream)
	if err != nil {
		return err
	}

	from := s.startNumber()
	switch {
	case from < -1:
		return invalidRequest("The event number %d is too large.", uint64(from))
	case info.Deleted && (from >= 0 || s.kurrent()):
		return streamIsDeleted(s.stream)
	case info.Deleted: // EventStoreDB 23.10 allows subscribing from the end of a deleted stream, so we do too
		s.passed = store.DeletedNumber
		return nil
	case from == -1:
		s.passed = info.Last
		s.last = info.Last
		return nil
	case s.options.GetStream().GetStart() != nil:
		from = -1
	}

	first, err := s.reader.FirstReadable(s.stream, &info)
	if text, ok := errors.AsType[core.ReadError](err); ok {
		return rpc.NewStatus(rpc.Unknown, string(text))
	}

	s.passed = max(from, first-1)
	s.last = from
	s.missing = !info.Exists() && !s.kurrent()
	return err
}

func (s *streamCursor) step() (err error) {
	if s.passed < store.DeletedNumber {
		err = s.reader.LendingStore().Events(s.stream, s.passed+1, store.DeletedNumber, s.reader.At, func(e *store.Record) bool {
			if !s.addEvent(e) {
				return false
			}
			s.passed = e.Number
			s.last = e.Number
			s.missing = false
			if e.Number == store.DeletedNumber {
				s.failed = streamIsDeleted(s.stream)
			}
			return true
		})
	}
	if err = cmp.Or(err, s.failed); err != nil || s.stopped || s.live || s.missing {
		return err
	}

	notice := &rpcpb.ReadReply_CaughtUp{}
	if s.last >= 0 {
		notice.Number = &s.last
	}
	return s.sendCaughtUp(notice)
}

// sendCaughtUp tells the client that the subscription has delivered all existing events and is now live.
func (r *readCall) sendCaughtUp(notice *rpcpb.ReadReply_CaughtUp) error {
	// Only KurrentDB puts details in the notice. Send it empty when we imitate EventStoreDB 23.10.
	notice.Time = r.noticeTime()
	if !r.kurrent() {
		notice = nil
	}
	r.live = true
	return r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_CaughtUp_{CaughtUp: notice}})
}

// noticeTime returns the timestamp for a caught-up notice. It is nil unless we imitate KurrentDB, because EventStoreDB
// 23.10 sends no timestamp.
func (r *readCall) noticeTime() *rpcpb.Time {
	if !r.kurrent() {
		return nil
	}
	now := r.Node.Now()
	return &rpcpb.Time{Seconds: now.Unix(), Nanos: int32(now.Nanosecond())}
}

// logCursor tracks a subscription to $all.
type logCursor struct {
	*readCall
	next       store.Position // where reading continues
	checkpoint store.Position // where the client can resume without gaps or duplicates; endOfAll if unknown

	filter           *core.Filter // nil for an unfiltered subscription, which gets no checkpoints
	window, interval uint64       // numbers of events; we send a checkpoint every interval, a multiple of window
	examined         uint64       // the number of events examined since the last checkpoint
}

func (s *logCursor) begin() (err error) {
	if s.filter, s.window, err = readFilter(s.options.GetFilter()); err != nil {
		return err
	}
	s.interval = s.window * uint64(s.options.GetFilter().GetMultiplier())
	if s.filter != nil && s.interval == 0 {
		return invalidRequest("The filter of a subscription needs a checkpoint interval multiplier of at least 1.")
	}

	s.checkpoint = endOfAll
	from, end := s.startPosition(), store.Position{Commit: s.reader.At + 1}
	switch {
	case s.options.GetAll().GetStart() != nil:
		return nil
	case from == endOfAll:
		last, err := s.reader.IndexedPosition()
		s.next = end
		s.checkpoint = store.Position{Commit: last, Prepare: last}
		return err
	}

	first, found, err := s.firstOfAll()
	s.checkpoint = from
	switch {
	case s.kurrent():
		s.next = from.Next()
	// Skip the first event, assuming that it is the one at the start position, which the client already has.
	// EventStoreDB 23.10 does this even if it is a later event.
	case found:
		s.next = first.Next()
		s.checkpoint = first
	default:
		s.next = end
	}
	return err
}

func (s *logCursor) step() error {
	if err := s.walkLog(&s.next, s.filter, s.visit); err != nil || s.stopped || s.live {
		return err
	}

	if s.kurrent() && s.examined > 0 {
		s.addCheckpoint()
	}

	notice := &rpcpb.ReadReply_CaughtUp{}
	if s.checkpoint != endOfAll {
		notice.Position = &rpcpb.Position{Commit: uint64(s.checkpoint.Commit), Prepare: uint64(s.checkpoint.Prepare)}
	}
	return s.sendCaughtUp(notice)
}

// visit sends an event to the client if it passes the filter, and adds a checkpoint when one is due. It returns false
// if the scan must stop at this event.
func (s *logCursor) visit(e *store.Record) bool {
	// Stop if the send buffer is full. Even an event that the filter rejects can add a checkpoint message to it.
	if s.filter != nil && !s.hasCapacity(0) {
		s.stopped = true
		return false
	}

	// Send the event if it matches, and advance the checkpoint. While catching up, a real server advances it past
	// filtered-out events only once every s.window events, and with a prepare position of 0. We do the same.
	switch hidden := s.Node.GRPCRules.HiddenFromAll(e.Stream); {
	case hidden && s.filter == nil:
	case !hidden && s.matches(s.filter, e):
		if !s.addEvent(e) {
			return false
		}
		s.checkpoint = e.Position()
	case s.failed != nil:
		return false
	case s.live || e.Commit != e.Prepare:
		s.checkpoint = e.Position()
	case s.examined%s.window == 0:
		s.checkpoint = store.Position{Commit: e.Commit}
	}

	if s.filter != nil {
		s.examined++
		if s.examined == s.interval {
			s.addCheckpoint()
		}
	}
	return true
}

// addCheckpoint adds a checkpoint reply to the send buffer. It never blocks, so it is safe to call while iterating over
// the store.
func (s *logCursor) addCheckpoint() {
	s.examined = 0

	// Encode rpcpb.ReadReply_Checkpoint by hand to avoid allocations. A subscription that is catching up sends a
	// checkpoint every few events.
	var scratch [2][48]byte
	fields := appendNonZero(appendNonZero(scratch[0][:0], 1, s.checkpoint.Commit), 2, s.checkpoint.Prepare)
	if s.kurrent() {
		now := s.Node.Now()
		fields = wire.AppendBytes(fields, 3, appendNonZero(appendNonZero(scratch[1][:0], 1, now.Unix()), 2, int64(now.Nanosecond())))
	}
	s.out = rpc.EndMessage(wire.AppendBytes(rpc.BeginMessage(s.out), 3, fields), len(s.out))
}

// appendNonZero encodes v as the protobuf field num. It omits a zero, as generated code does.
func appendNonZero(b []byte, num protowire.Number, v int64) []byte {
	if v == 0 {
		return b
	}
	return wire.AppendInt(b, num, v)
}
