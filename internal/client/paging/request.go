package paging

import (
	"errors"
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Place says where a page begins and which events it includes.
type Place struct {
	Commit, Prepare int64      // a position in $all. For a stream, Commit is an event number. -1 is the end
	Backward        bool       // the direction
	Filter          *pb.Filter // for the server; nil for all events
	Skips           bool       // the caller leaves out the first event, so the page has one more
	Count           int32      // the size of a page for a special purpose; 0 lets the Reader decide
}

// request is the request for one page. Until its call is settled, only the methods of transport.Page may change it.
type request struct {
	t      *transport.Transport
	at     Place
	call   *transport.Call
	failed bool  // Call.Do has returned an error
	extra  int64 // the bytes that it has taken from the budget

	stream messages.StreamRead // for a stream
	all    messages.AllRead    // for $all
	paged  tcpext.PageRequest
	size   *int32 // the count in stream or all

	asked      int32 // the count of the first attempt
	fixed      bool  // the caller has chosen it
	timeouts   int   // attempts that timed out while much data arrived
	losses     int   // attempts that ended with the connection, before the reply began to arrive
	repeats    int   // how often a needless shrinking may be undone, because the caller expects asked events
	suspected  bool  // the page has shrunk only because of losses
	connection int64 // on which the reply has arrived
}

// encode prepares the request for so many events, and returns its message.
func (q *request) encode(query *Query, count int32) messages.Request {
	at := &q.at
	if query.Stream != allStreams {
		from := at.Commit
		if !at.Backward { // the server adds from and count in 64 bits, which must not overflow
			from = min(from, math.MaxInt64-1)
			count = int32(min(int64(count), math.MaxInt64-from))
		}
		q.stream = messages.StreamRead{
			Stream: query.Stream, From: from, Count: count, ResolveLinks: query.ResolveLinks, RequireLeader: query.RequireLeader, Backward: at.Backward,
		}
		q.size, q.asked = &q.stream.Count, count
		return &q.stream
	}
	if at.Skips {
		count = min(count+1, MaxCount)
	}
	q.all = messages.AllRead{
		Commit: at.Commit, Prepare: at.Prepare, Count: count, ResolveLinks: query.ResolveLinks, RequireLeader: query.RequireLeader, Backward: at.Backward,
	}
	q.size, q.asked = &q.all.Count, count
	if at.Filter == nil {
		return &q.all
	}
	command := messages.FilteredReadAllEventsForward
	if at.Backward {
		command = messages.FilteredReadAllEventsBackward
	}
	// The server compares as many events with the filter as the page may have. Servers from 20.6 to 23.10.1 would leave out
	// transactions if it compared more.
	return messages.Of(command, &pb.FilteredReadAllEvents{
		CommitPosition: &q.all.Commit, PreparePosition: &q.all.Prepare, MaxCount: q.size, MaxSearchWindow: q.size,
		ResolveLinkTos: proto.Bool(query.ResolveLinks), RequireLeader: proto.Bool(query.RequireLeader), Filter: at.Filter,
	})
}

// count returns how many events the last attempt asked for.
func (q *request) count() int32 { return *q.size }

func (q *request) hasShrunk() bool { return q.count() < q.asked }

// Shrink implements transport.Page.
func (q *request) Shrink(cause error) bool {
	n := q.count()
	var cut *conn.CutError
	switch {
	case n <= 1:
		return false
	case errors.Is(cause, messages.ErrFrameTooLarge), errors.Is(cause, conn.ErrAnswerTooLarge):
		n, q.repeats = q.muchLess(), 0
	case errors.As(cause, &cut):
		n = int32(min(int64(n/2), int64(n)*pageBytes/int64(max(cut.Size, 1))))
	case errors.As(cause, new(*conn.SlowError)):
		if q.timeouts++; q.timeouts < 2 { // the request or the reply may just have been lost
			return false
		}
		n /= 2
	case errors.Is(cause, conn.ErrLost): // the server may have closed the connection because of the page
		if q.losses++; q.losses < 2 && (q.fixed || q.t.Protocol().FlowControl) {
			return false
		}
		n, q.suspected = q.muchLess(), true
	default:
		return false
	}
	if !q.fixed {
		n = min(n, UsualCount)
	}
	*q.size = max(n, 1)
	return true
}

// muchLess returns the count after a page that was too large by an unknown amount. Each attempt costs the client its connection.
func (q *request) muchLess() int32 {
	if q.fixed {
		return q.count() / 2
	}
	return min(q.count()/4, probeCount)
}

// maxRepeats ends the attempts for a page whose first events are small, and whose later ones do close the connection.
const maxRepeats = 5

// Repeat implements transport.Page. It requests the full page again if a smaller one shows that the page size probably
// did not cause the connection losses.
func (q *request) Repeat(size int) bool {
	q.connection = q.t.Connection()
	if !q.suspected || q.repeats == 0 || int64(size)*int64(q.asked) > pageBytes*int64(q.count()) {
		return false
	}
	*q.size, q.repeats, q.losses, q.suspected = q.asked, q.repeats-1, 0, false
	return true
}
