package bridge

import (
	"context"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/mark"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// A long read can span several gRPC calls, and a proxy may send the next call to a server with different events. To
// detect that, a new call starts one event early where it can. If it first returns the event that ended the previous
// page, the history is the same. Otherwise we spend a round trip on checking that the server process has not changed.

// pageProof holds the facts from which we decide whether a page comes from the same event log as the previous page. A
// proxy may have switched to another server in between.
type pageProof struct {
	hasNewCall bool // we opened a gRPC Read call for this page, which may have reached another server
	overlaps   bool // the most recently opened call first delivered the event that ended the previous page
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether we already know that the page continues the same history as the previous one. If not, a
// proxy may have switched servers, and the page must wait until we have ruled that out. Only isEnough decides this.
func (p pageProof) isEnough(part tcpext.Part) bool {
	// Reads through Client.Pager get a stricter rule below. We recognize them because no other multi-page read asks for
	// the stream's last event number.
	isOfPager := !part.OmitLast
	switch {
	case !part.Continues:
		return true
	// After the last page, a Pager's caller combines what it has read with other results, such as a subscription's
	// events. All of it must come from one server, so this page always waits until we have confirmed that.
	case isOfPager && p.isLastPage:
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode runs before a page is sent, and keeps a long read from mixing pages from different servers.
//
// If the read had to continue on a new gRPC call, a proxy may have routed that call elsewhere. So confirmNode starts a
// health check, which verifies that the server's process IDs still match those we saw earlier. It waits for the result,
// unless the page is already known to be safe.
func (r *request) confirmNode(ctx context.Context) error {
	if r.part.Continues && r.proof.hasNewCall {
		r.cursor.probe = r.health.askForProbe()
	}
	if r.proof.isEnough(r.part) {
		return nil
	}
	return r.health.waitForAnswer(ctx, r.cursor.probe)
}

// recordOverlap notes whether the event just reread has the same ID as before, which shows that the log is unchanged.
func (r *request) recordOverlap() {
	r.proof.overlaps = r.part.PreviousID != uuid.Nil && r.part.PreviousID == historyID(&r.got.Event)
}

// recordPageEvent remembers the ID of the event just added to the page. If the next page needs a new gRPC call, we
// reread this event to verify that the server has the same log. size is the event's encoded size, including any link.
func (r *request) recordPageEvent(size int) {
	r.lastID = historyID(&r.got.Event)
	// Forget the ID of a large event, so that it is not downloaded again just to verify that the log is unchanged.
	// Asking the server whether it has restarted can be faster. Without an ID, a page on a new gRPC call does that.
	if size >= mark.LargeRecord {
		r.lastID = uuid.Nil
	}
}

// historyID returns the ID by which we compare an event across servers. For a link, it prefers the target's ID, like
// package mark. A program may derive link IDs from event numbers, so they can match even though the logs differ.
func historyID(e *rpc.Event) uuid.UUID {
	if e.HasEvent {
		return e.Event.ID
	}
	return e.Link.ID
}
