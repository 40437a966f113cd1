package grpcapi

import (
	"cmp"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// endOfAll is the special position with which a request asks for the end of the log.
var endOfAll = store.Position{Commit: -1, Prepare: -1}

// readAll serves a read of $all. With a filter, it keeps scanning until enough events match or the log ends.
func (r *readCall) readAll() error {
	filter, _, err := readFilter(r.options.GetFilter())
	if err != nil {
		return err
	}
	left := r.options.GetCount()
	if left == 0 {
		return rpc.NewStatus(rpc.InvalidArgument, "The count of a read must be at least 1.")
	}

	cursor, found, err := r.firstOfAll()
	if !found {
		return err
	}
	if r.options.GetBackward() {
		cursor = cursor.Next()
	}

	visit := func(e *store.Record) bool {
		if !r.Node.GRPCRules.HiddenFromAll(e.Stream) && r.matches(filter, e) {
			if !r.addEvent(e) {
				return false
			}
			left--
		}
		return left > 0 && r.failed == nil
	}

	for {
		if err := r.walkLog(&cursor, filter, visit); err != nil || left == 0 || !r.stopped {
			return err
		}
		if err := r.nextStep(nil); err != nil {
			return err
		}
	}
}

// startPosition returns the log position at which the client wants to start.
func (r *readCall) startPosition() store.Position {
	all := r.options.GetAll()
	if all.GetEnd() != nil {
		return endOfAll
	}
	return store.Position{Commit: int64(all.GetPosition().GetCommit()), Prepare: int64(all.GetPosition().GetPrepare())}
}

// firstOfAll validates the requested start position, and returns the position of the first event that a read from there
// would return.
func (r *readCall) firstOfAll() (at store.Position, found bool, err error) {
	from := r.startPosition()
	if from.Commit < from.Prepare {
		return at, false, invalidRequest("The position %v is not valid: its commit position is before its prepare position.", from)
	}

	at, found, page := r.reader.FirstOfAll(from, r.options.GetBackward())
	switch page.Result {
	case messages.ReadAllSuccess:
		return at, found, nil
	case messages.ReadAllAccessDenied:
		return at, false, errDenied
	default:
		return at, false, rpc.NewStatus(rpc.Unknown, "Unexpected ReadAllResult: Error >> "+page.Error)
	}
}

// walkLog calls visit for the next batch of events in the log, and advances the cursor past each event for which visit
// returns true. A forward read starts at the cursor, and a backward read just before it.
func (r *readCall) walkLog(cursor *store.Position, filter *core.Filter, visit func(*store.Record) bool) error {
	log, backward := r.reader.LendingStore(), r.options.GetBackward()
	walk := log.Log
	if backward {
		walk = log.LogBackward
	}

	records := 0
	filter.ResetBudget()
	err := walk(*cursor, r.reader.At, func(e *store.Record) bool {
		if e.Kind == store.Event && !visit(e) {
			return false
		}
		*cursor = e.Position()
		if !backward {
			*cursor = cursor.Next()
		}

		records++
		r.stopped = records == maxStepRecords || filter.IsBudgetSpent()
		return !r.stopped
	})
	return cmp.Or(err, r.failed)
}

// matches reports whether an event matches the filter. If evaluating the filter fails, it stores the error in r.failed
// and returns false.
func (r *readCall) matches(filter *core.Filter, e *store.Record) bool {
	matched, err := filter.Matches(e)
	if err != nil {
		r.failed = filterFailed(err)
	}
	return matched
}

// filterFailed returns the status for a filter that could not be evaluated on an event. It uses the code
// InvalidArgument, which clients do not retry.
func filterFailed(err error) *rpc.Status {
	return rpc.NewStatus(rpc.InvalidArgument, "Cannot read $all: "+err.Error()+".")
}

// readFilter compiles the filter of a read request, and returns nil if there is none. It also returns window, a number
// of events that the client chooses. A subscription's checkpoint interval is window times the client's multiplier.
func readFilter(m *rpcpb.Filter) (filter *core.Filter, window uint64, err error) {
	window = uint64(m.GetMax())
	if m.GetDefaultWindow() != nil {
		window = realServerPageSize
	}

	spec, err := filterOf(m)
	switch {
	case spec == nil:
		return nil, 0, err
	case window == 0:
		return nil, 0, rpc.NewStatus(rpc.InvalidArgument, "The filter needs a window of at least 1 event.")
	}

	if filter, err = core.CompileFilter(spec); err != nil {
		return nil, 0, invalidRequest("Cannot read $all: %v.", err)
	}
	return filter, window, nil
}

// filterOf converts a filter from its gRPC form to the server's own form. It returns nil if m is nil.
func filterOf(m *rpcpb.Filter) (*groups.Filter, error) {
	switch e := cmp.Or(m.GetStreams(), m.GetTypes()); {
	case m == nil:
		return nil, nil
	case e == nil:
		return nil, rpc.NewStatus(rpc.InvalidArgument, "The filter selects neither by stream nor by event type.")
	default:
		return &groups.Filter{ByType: m.GetTypes() != nil, Regexp: e.GetRegexp(), Prefixes: e.GetPrefixes(), DotNet: e.GetRegexp() != ""}, nil
	}
}
