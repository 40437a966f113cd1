package grpcapi

import (
	"cmp"
	"math"
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// indexPageSize is the number of index entries that we read at a time. It matches KurrentDB's page size.
const indexPageSize = 2000

var (
	errIndexNotAlone = rpc.NewStatus(rpc.InvalidArgument,
		"Index reads only work with one index name and cannot be combined with stream prefixes or other indexes")
	errIndexPosition = rpc.NewStatus(rpc.InvalidArgument, "Trying to read from an invalid position.")
)

// HoldIndexes keeps new events out of the indexes until release is called.
func (s *Server) HoldIndexes() (release func()) {
	end := s.indexes.Hold()
	return func() {
		end()
		s.watchers.wake([]string{""})
	}
}

// namesIndex reports whether the request asks for a secondary index. A client does so by passing the index name as a
// stream prefix in its filter.
func (r *readCall) namesIndex() bool {
	streams := r.options.GetFilter().GetStreams()
	return r.kurrent() && streams.GetRegexp() == "" && slices.ContainsFunc(streams.GetPrefixes(), index.IsName)
}

// serveIndex serves a read of, or a subscription to, a secondary index. Any node may answer, not just the leader. The
// request's filter only names the index, so its checkpoint settings are ignored.
func (r *readCall) serveIndex() error {
	prefixes, from := r.options.GetFilter().GetStreams().GetPrefixes(), r.startPosition()
	name := prefixes[0]
	switch {
	case len(prefixes) > 1:
		return errIndexNotAlone
	case uint64(from.Commit) < uint64(from.Prepare), from.Commit < -1, from.Prepare < -1:
		return invalidRequest("The position %v is not valid.", from)
	case r.Node.Dialect.NoIndexes || index.IsUserDefined(name): // this server has only the built-in indexes
		return rpc.NewStatus(rpc.NotFound, "Index '"+name+"' not found.", exception, "index-not-found", "index-name", name)
	case r.options.GetSubscribe() != nil:
		return r.subscribe(&indexCursor{readCall: r, name: name})
	case from.Commit >= 0:
		return r.readIndex(name, from.Prepare)
	case r.options.GetBackward():
		return r.readIndex(name, math.MaxInt64)
	}
	return errIndexPosition
}

// readIndex sends the events of a secondary index, starting at the prepare position from. An event at exactly that
// position is included, even when reading backward.
func (r *readCall) readIndex(name string, from int64) error {
	left, backward := r.options.GetCount(), r.options.GetBackward()
	limit := int(min(left, indexPageSize))
	visit := func(e *store.Record) bool {
		if left == 0 || !r.addEvent(e) {
			return false
		}
		left--
		return true
	}

	for more := left > 0; more; {
		page, err := r.indexes.Page(r.ctx, name, from, backward, limit)
		if err != nil || len(page) == 0 {
			return err
		}

		more = len(page) >= limit
		from = page[len(page)-1].Prepare + 1
		if backward {
			from -= 2
		}

		for len(page) > 0 {
			page, err = r.indexes.Walk(page, backward, visit)
			exhausted := len(page) == 0 && !more
			if err = cmp.Or(err, r.failed); err != nil || left == 0 || exhausted {
				return err
			}
			if err := r.nextStep(nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// indexCursor tracks a subscription to a secondary index. Such a subscription gets no checkpoints.
type indexCursor struct {
	*readCall
	name        string
	lastAtStart int64            // the newest indexed commit position when catch-up began, or -1
	position    store.Position   // the subscription continues after this; endOfAll means from the start
	page        []store.Position // the positions of the events to send next
	next        int64            // the prepare position at which the next catch-up page starts
	more        bool             // the index may have another page of events
}

// begin moves the cursor to the requested start position. A subscription "from the end" starts after the last indexed
// event, which may be far behind the end of the log.
func (s *indexCursor) begin() (err error) {
	s.lastAtStart, err = s.indexes.Last(s.ctx)
	end := store.Position{Commit: s.lastAtStart, Prepare: s.lastAtStart}

	s.position = s.startPosition()
	switch {
	case s.options.GetAll().GetStart() != nil:
		s.position = endOfAll
	case s.position == endOfAll:
		s.position = end
	}

	s.next = s.position.Prepare + 1
	s.more = s.position.Before(end)
	return err
}

func (s *indexCursor) step() (err error) {
	if len(s.page) == 0 {
		if err := s.nextPage(); err != nil {
			return err
		}
	}

	s.page, err = s.indexes.Walk(s.page, false, s.visit)
	if err = cmp.Or(err, s.failed); err != nil || s.stopped {
		return err
	}
	s.stopped = s.more
	if s.stopped || s.live {
		return nil
	}

	notice := &rpcpb.ReadReply_CaughtUp{}
	if s.position != endOfAll {
		notice.Position = &rpcpb.Position{Commit: uint64(s.position.Commit), Prepare: uint64(s.position.Prepare)}
	}
	s.stopped = true // mark this step as unfinished, so that the next one runs without waiting for a commit
	return s.sendCaughtUp(notice)
}

// nextPage looks up the positions of the next events to send. Like KurrentDB, it orders them by when they were written
// while catching up, and by when they were committed once live. The two orders differ only for transactions.
func (s *indexCursor) nextPage() (err error) {
	switch {
	case s.live:
		s.page, err = s.indexes.After(s.ctx, s.name, s.position, indexPageSize)
		s.more = len(s.page) == indexPageSize
		if len(s.page) > 0 {
			s.position = s.page[len(s.page)-1]
		}
		s.page = slices.DeleteFunc(s.page, func(p store.Position) bool { return p.Prepare <= s.lastAtStart })
	case s.more:
		s.page, err = s.indexes.Page(s.ctx, s.name, s.next, false, indexPageSize)
		s.more = len(s.page) >= indexPageSize
		if s.more {
			s.next = s.page[len(s.page)-1].Prepare + 1
		}
		s.page = slices.DeleteFunc(s.page, func(p store.Position) bool { return !s.position.Before(p) })
	}
	return err
}

// visit sends one event of the index to the client. It returns false if the scan must stop at this event.
func (s *indexCursor) visit(e *store.Record) bool {
	switch {
	case s.live:
		return s.addEvent(e)
	case !s.position.Before(e.Position()):
		// Skip an event that was committed before the last one sent, so that the client never moves backward in the
		// log. This can happen with transactions, because catch-up reads events in write order, not commit order.
		return true
	case !s.addEvent(e):
		return false
	}
	s.position = e.Position()
	return true
}
