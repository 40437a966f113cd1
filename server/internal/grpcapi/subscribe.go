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

// readCursor is the place of a subscription.
type readCursor interface {
	// begin sets the place that the request asks for.
	begin() error
	// step adds the next events and notices to the replies.
	step() error
}

// subscribe serves a subscription. It has one cursor for old and new events, so there is no moment at which it could lose
// or repeat one. It watches before it reads: a commit is either in its view of the log, or leaves a signal.
func (r *reading) subscribe(s readCursor) error {
	signal, stop := r.watchers.watch(r.stream)
	defer stop()
	if err := r.beginStep(); err != nil {
		return err
	}
	if err := s.begin(); err != nil {
		return err
	}
	confirmation := &rpcpb.ReadReply_Confirmation{Id: uuid.NewString()}
	err := r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_Confirmation_{Confirmation: confirmation}})
	for err == nil {
		if err = s.step(); err == nil {
			err = r.nextStep(signal)
		}
	}
	return err
}

// streamCursor is a subscription to a stream. The metadata of the stream only decide where it begins. From there it gets
// every event that the store has.
type streamCursor struct {
	*reading
	passed  int64 // the events up to this number are sent or left out
	last    int64 // the number of the last event that the client has, -1 if there is none
	missing bool  // the stream does not exist, and 23.10 does not catch up before it does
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
	case info.Deleted: // 23.10 does not look at the stream for a subscription from its end
		s.passed = store.DeletedNumber
		return nil
	case from == -1:
		s.passed, s.last = info.Last, info.Last
		return nil
	case s.options.GetStream().GetStart() != nil:
		from = -1
	}
	first, err := s.reader.FirstReadable(s.stream, &info)
	if text := core.ReadError(""); errors.As(err, &text) {
		return rpc.NewStatus(rpc.Unknown, string(text))
	}
	s.passed, s.last, s.missing = max(from, first-1), from, !info.Exists() && !s.kurrent()
	return err
}

func (s *streamCursor) step() (err error) {
	if s.passed < store.DeletedNumber {
		err = s.reader.LendingStore().Events(s.stream, s.passed+1, store.DeletedNumber, s.reader.At, func(e *store.Record) bool {
			if !s.take(e) {
				return false
			}
			if s.passed, s.last, s.missing = e.Number, e.Number, false; e.Number == store.DeletedNumber {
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
	return s.catchUp(notice)
}

// catchUp tells the client that it has all old events. Only 26.1 sends the fields of the notice.
func (r *reading) catchUp(notice *rpcpb.ReadReply_CaughtUp) error {
	if notice.Time = r.noticeTime(); !r.kurrent() {
		notice = nil
	}
	r.live = true
	return r.queue(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_CaughtUp_{CaughtUp: notice}})
}

// noticeTime returns the time in a notice. Only 26.1 sends one.
func (r *reading) noticeTime() *rpcpb.Time {
	if !r.kurrent() {
		return nil
	}
	now := r.Node.Now()
	return &rpcpb.Time{Seconds: now.Unix(), Nanos: int32(now.Nanosecond())}
}

// logCursor is a subscription to the log.
type logCursor struct {
	*reading
	next store.Position // the cursor
	mark store.Position // a subscription from here would lose and repeat nothing; endOfAll if there is none yet

	filter           *core.Filter // nil without one; then there are no checkpoints
	window, interval uint64       // numbers of events; a checkpoint follows each interval
	examined         uint64       // events since the last checkpoint
}

func (s *logCursor) begin() (err error) {
	if s.filter, s.window, err = readFilter(s.options.GetFilter()); err != nil {
		return err
	}
	if s.interval = s.window * uint64(s.options.GetFilter().GetMultiplier()); s.filter != nil && s.interval == 0 {
		return invalidRequest("The filter of a subscription needs a checkpoint interval multiplier of at least 1.")
	}
	s.mark = endOfAll
	from, end := s.startPosition(), store.Position{Commit: s.reader.At + 1}
	switch {
	case s.options.GetAll().GetStart() != nil:
		return nil
	case from == endOfAll:
		last, err := s.reader.IndexedPosition()
		s.next, s.mark = end, store.Position{Commit: last, Prepare: last}
		return err
	}
	first, found, err := s.firstOfAll()
	switch s.mark = from; {
	case s.kurrent():
		s.next = from.Next()
	case found: // 23.10 leaves out the first event, even if it is after the position
		s.next, s.mark = first.Next(), first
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
	if s.mark != endOfAll {
		notice.Position = &rpcpb.Position{Commit: uint64(s.mark.Commit), Prepare: uint64(s.mark.Prepare)}
	}
	return s.catchUp(notice)
}

// visit examines an event. As on a real server, a checkpoint among old events names the last event that was sent, or
// the beginning of the last window in the form (commit, 0).
func (s *logCursor) visit(e *store.Record) bool {
	if s.filter != nil && !s.room(0) { // addCheckpoint does not ask for room
		s.stopped = true
		return false
	}
	switch hidden := s.Node.GRPCRules.HiddenFromAll(e.Stream); {
	case hidden && s.filter == nil:
	case !hidden && s.picks(s.filter, e):
		if !s.take(e) {
			return false
		}
		s.mark = e.Position()
	case s.failed != nil:
		return false
	case s.live || e.Commit != e.Prepare:
		s.mark = e.Position()
	case s.examined%s.window == 0:
		s.mark = store.Position{Commit: e.Commit}
	}
	if s.filter != nil {
		if s.examined++; s.examined == s.interval {
			s.addCheckpoint()
		}
	}
	return true
}

// addCheckpoint adds a checkpoint to the replies. It does not wait, so the store may call it. A subscription that catches
// up has one for every few events, so this encodes rpcpb.ReadReply_Checkpoint without allocations.
func (s *logCursor) addCheckpoint() {
	s.examined = 0
	var room [2][48]byte
	fields := appendNonZero(appendNonZero(room[0][:0], 1, s.mark.Commit), 2, s.mark.Prepare)
	if s.kurrent() {
		now := s.Node.Now()
		fields = wire.AppendBytes(fields, 3, appendNonZero(appendNonZero(room[1][:0], 1, now.Unix()), 2, int64(now.Nanosecond())))
	}
	s.out = rpc.EndMessage(wire.AppendBytes(rpc.BeginMessage(s.out), 3, fields), len(s.out))
}

// appendNonZero appends a number as the field num, unless it is 0.
func appendNonZero(b []byte, num protowire.Number, v int64) []byte {
	if v == 0 {
		return b
	}
	return wire.AppendInt(b, num, v)
}
