package grpcapi

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/indexes"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// indexPage is how many entries of an index a real server reads at a time.
const indexPage = 2000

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

// namesIndex reports whether the filter of the request has an index among its stream prefixes.
func (r *reading) namesIndex() bool {
	streams := r.options.GetFilter().GetStreams()
	isIndex := func(prefix string) bool { return strings.HasPrefix(prefix, indexes.Prefix) }
	return r.kurrent() && streams.GetRegexp() == "" && slices.ContainsFunc(streams.GetPrefixes(), isIndex)
}

// serveIndex serves a request that names an index. The window of its filter has no meaning, and any node answers.
func (r *reading) serveIndex() error {
	prefixes, from := r.options.GetFilter().GetStreams().GetPrefixes(), r.startPosition()
	name := prefixes[0]
	switch {
	case len(prefixes) > 1:
		return errIndexNotAlone
	case uint64(from.Commit) < uint64(from.Prepare), from.Commit < -1, from.Prepare < -1:
		return invalidRequest("The position %v is not valid.", from)
	case r.Node.Dialect.NoIndexes || !indexes.Exists(name):
		return rpc.NewStatus(rpc.NotFound, "Index '"+name+"' not found.", exception, "index-not-found", "index-name", name)
	case r.options.GetSubscribe() != nil:
		return r.subscribe(&indexCursor{reading: r, name: name})
	case from.Commit >= 0:
		return r.readIndex(name, from.Prepare)
	case r.options.GetBackward():
		return r.readIndex(name, math.MaxInt64)
	}
	return errIndexPosition
}

// readIndex reads an index from a prepare position. Unlike a read of the log, it includes the start in both directions.
func (r *reading) readIndex(name string, from int64) error {
	left, backward := r.options.GetCount(), r.options.GetBackward()
	limit := int(min(left, indexPage))
	take := func(e *store.Record) bool {
		if left == 0 || !r.take(e) {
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
		more, from = len(page) >= limit, page[len(page)-1].Prepare+1
		if backward {
			from -= 2
		}
		for len(page) > 0 {
			page, err = r.indexes.Walk(page, backward, take)
			if err = cmp.Or(err, r.failed); err != nil || left == 0 || len(page) == 0 && !more {
				return err
			}
			if err := r.nextStep(nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// indexCursor is a subscription to an index. It sends no checkpoints.
type indexCursor struct {
	*reading
	name      string
	confirmed int64            // the commit position of the last event in any index when it began, -1 if there was none
	mark      store.Position   // where it began, or the last event that it has sent or passed; endOfAll if there is none
	page      []store.Position // the events to send next
	next      int64            // the prepare position at which the next page of old events begins
	more      bool             // there may be such a page
}

// begin takes the end of the indexes for the end in the request. That may be far before the end of the log.
func (s *indexCursor) begin() (err error) {
	s.confirmed, err = s.indexes.Last(s.ctx)
	end := store.Position{Commit: s.confirmed, Prepare: s.confirmed}
	switch s.mark = s.startPosition(); {
	case s.options.GetAll().GetStart() != nil:
		s.mark = endOfAll
	case s.mark == endOfAll:
		s.mark = end
	}
	s.next, s.more = s.mark.Prepare+1, s.mark.Before(end)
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
	if s.stopped = s.more; s.stopped || s.live {
		return nil
	}
	notice := &rpcpb.ReadReply_CaughtUp{}
	if s.mark != endOfAll {
		notice.Position = &rpcpb.Position{Commit: uint64(s.mark.Commit), Prepare: uint64(s.mark.Prepare)}
	}
	s.stopped = true // the first page of new events does not wait for a signal
	return s.catchUp(notice)
}

// nextPage finds the next events. As on a real server, old ones are found by their prepare positions, and new ones in
// the order of the log.
func (s *indexCursor) nextPage() (err error) {
	switch {
	case s.live:
		s.page, err = s.indexes.After(s.ctx, s.name, s.mark, indexPage)
		if s.more = len(s.page) == indexPage; len(s.page) > 0 {
			s.mark = s.page[len(s.page)-1]
		}
		s.page = slices.DeleteFunc(s.page, func(p store.Position) bool { return p.Prepare <= s.confirmed })
	case s.more:
		s.page, err = s.indexes.Page(s.ctx, s.name, s.next, false, indexPage)
		s.more = len(s.page) >= indexPage
		if s.more {
			s.next = s.page[len(s.page)-1].Prepare + 1
		}
		s.page = slices.DeleteFunc(s.page, func(p store.Position) bool { return !s.mark.Before(p) })
	}
	return err
}

// visit sends an event. An old one is left out if a transaction that was committed after it has come first.
func (s *indexCursor) visit(e *store.Record) bool {
	switch {
	case s.live:
		return s.take(e)
	case !s.mark.Before(e.Position()):
		return true
	case !s.take(e):
		return false
	}
	s.mark = e.Position()
	return true
}
