package paging

import (
	"errors"
	"math"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Location says where a page begins and which events it includes.
type Location struct {
	Commit, Prepare int64      // a position in $all. For a stream, Commit is an event number. -1 is the end
	Backward        bool       // the direction
	Filter          *pb.Filter // for the server; nil for all events
	RawLinks        bool       // the server resolves no links, whatever the Query says
	Skips           bool       // the caller leaves out the first event, so the page has one more
	Count           int32      // the size of a page that stands alone; 0 lets the Reader decide
}

// plan is the size of a page that we are about to request. count is in events. memory is the bytes that it counts
// against the client's limit on buffered data, and window against the limit on data in flight.
type plan struct{ count, memory, window int64 }

// request is the request for one page. While it is in flight, only the transport may modify it, by calling Shrink.
type request struct {
	plan
	shared *Shared
	at     Location
	call   *transport.Call
	buffer []byte // memory for the reply; the next page reuses it if Query.Reuse is set

	stream messages.StreamRead // the message to send when reading a single stream
	all    messages.AllRead    // the protocol message, if this request reads $all
	// paged is the message to send over gRPC. It wraps stream or all, and lets the pages of one read share one call.
	paged tcpext.PageRequest
	size  *int32 // points to the Count field of stream or all, so that a retry can request fewer events

	isChosen  bool // the caller chose the page size, rather than the Reader
	hasShrunk bool
	failures  int // attempts that failed from an oversized reply, a timeout or a lost connection
}

// encode builds the protocol message that reads the page. It sets q.size to the address of the message's Count field.
func (q *request) encode(query *Query) messages.Request {
	at, count := &q.at, int32(q.count)
	if query.Stream != allStreams {
		from := at.Commit
		if !at.Backward { // the server adds from and count in 64 bits, which must not overflow
			from = min(from, math.MaxInt64-1)
			count = int32(min(int64(count), math.MaxInt64-from))
		}
		q.stream = messages.StreamRead{
			Stream:        query.Stream,
			From:          from,
			Count:         count,
			ResolveLinks:  query.ResolveLinks,
			RequireLeader: query.RequireLeader,
			Backward:      at.Backward,
		}
		q.size = &q.stream.Count
		return &q.stream
	}

	if at.Skips {
		count = min(count+1, MaxCount)
	}
	resolves := query.ResolveLinks && !at.RawLinks
	q.all = messages.AllRead{
		Commit:        at.Commit,
		Prepare:       at.Prepare,
		Count:         count,
		ResolveLinks:  resolves,
		RequireLeader: query.RequireLeader,
		Backward:      at.Backward,
	}
	q.size = &q.all.Count
	if at.Filter == nil {
		return &q.all
	}

	command := messages.FilteredReadAllEventsForward
	if at.Backward {
		command = messages.FilteredReadAllEventsBackward
	}
	// MaxSearchWindow is how many events the server may scan for one page. If it exceeds the page size, servers 20.6 to
	// 23.10.1 can silently skip events that were written in a transaction. So keep the two equal.
	return messages.Of(command, &pb.FilteredReadAllEvents{
		CommitPosition:  &q.all.Commit,
		PreparePosition: &q.all.Prepare,
		MaxCount:        q.size,
		MaxSearchWindow: q.size,
		ResolveLinkTos:  new(resolves),
		RequireLeader:   new(query.RequireLeader),
		Filter:          at.Filter,
	})
}

// Shrink implements transport.Page. It reduces the event count after a failure that the size of the page may have
// caused, and reports whether it did. A page that is too large for the network times out, and a page that is too large
// for the server loses the connection. Both failures can have other causes too.
func (q *request) Shrink(cause error, connection int64) bool {
	var truncated *conn.CutError
	isTooLarge := errors.Is(cause, messages.ErrFrameTooLarge) || errors.Is(cause, conn.ErrAnswerTooLarge)
	isLost := isTooLarge || errors.Is(cause, conn.ErrLost)
	if !isLost && !errors.As(cause, new(*conn.SlowError)) {
		return false
	}

	wasInWindow := isLost && q.window > 0
	if isTooLarge || wasInWindow {
		q.shared.recordLoss(connection)
	}
	q.failures++

	n := int64(*q.size)
	smaller := n / 2
	switch {
	case n <= 1:
		return false
	case errors.As(cause, &truncated):
		smaller = min(smaller, n*pageBytes/int64(max(truncated.Size, 1)))
	case !isTooLarge && q.failures <= q.toleratedFailures(isLost):
		return false
	}
	if !q.isChosen {
		smaller = min(smaller, n/4, probeCount)
	}

	*q.size = int32(max(smaller, 1))
	q.hasShrunk = true
	if isLost && !q.isChosen {
		q.shared.recordShrunk(int64(*q.size))
	}
	return true
}

// toleratedFailures returns how many times a page may fail for an unknown reason before we ask for fewer events.
func (q *request) toleratedFailures(isLost bool) int {
	switch {
	case isLost && q.at.Count > 0 && q.window == 0:
		// Keep the page size for many retries, because it probably did not cause the disconnect. A window of 0 usually
		// means a small reply or gRPC, and only large TCP replies make a server disconnect.
		return 7
	case q.isChosen:
		return 1 // the caller chose this page size, so give it a second chance
	}
	return 0
}
