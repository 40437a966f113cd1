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
// page, the history matches up to there. Otherwise we spend a round trip on checking that the server was not replaced.

// pageProof holds the facts from which we decide whether a page comes from the same event log as the previous page. A
// proxy may have switched to another server in between.
type pageProof struct {
	hasNewCall bool // we opened a gRPC Read call for this page, which may have reached another server
	overlaps   bool // the most recently opened call first delivered the event that ended the previous page
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether a page of a long read may be sent without waiting for a health check. That check detects if
// a proxy has switched us to a server with different events. All rules for skipping the wait belong here.
func (p pageProof) isEnough(part tcpext.Part) bool {
	// Reads through Client.Pager get a stricter rule below. We recognize them because no other multi-page read asks for
	// the stream's last event number.
	isOfPager := !part.OmitLast
	switch {
	case !part.Continues:
		return true
	// A Pager's caller may read old events to the end, and then go on with live ones from a subscription. If the server
	// was replaced, the two may not fit together. So always verify the server before we send the last page.
	case isOfPager && p.isLastPage:
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode runs before a page is sent, and keeps a long read from mixing pages from different servers.
//
// If the read had to continue on a new gRPC call, a proxy may have routed that call elsewhere. So confirmNode starts a
// health check, which verifies that the cluster still has a server process that we saw earlier. It waits for the
// result, unless the page is already known to be safe.
func (r *request) confirmNode(ctx context.Context) error {
	if r.part.Continues && r.proof.hasNewCall {
		r.cursor.probe = r.health.askForProbe()
	}
	if r.proof.isEnough(r.part) {
		return nil
	}
	return r.health.waitForAnswer(ctx, r.cursor.probe)
}

// recordOverlap notes whether the event just reread has the same ID as before. If so, the log matches up to there.
func (r *request) recordOverlap() {
	r.proof.overlaps = r.part.PreviousID != uuid.Nil && r.part.PreviousID == historyID(&r.got.Event)
}

// recordPageEvent remembers the ID of the event just added to the page. If the next page needs a new gRPC call, we
// reread this event to verify that the server has the same log. size is the event's encoded size, including any link.
func (r *request) recordPageEvent(size int) {
	r.lastID = historyID(&r.got.Event)
	// We normally detect a replaced server by downloading this event again and comparing its ID. For a large event, it
	// can be faster to ask which server processes are running. Clearing the ID selects that method.
	if size >= mark.LargeRecord {
		r.lastID = uuid.Nil
	}
}

// historyID returns the ID that we compare to tell whether two servers hold the same event. For a link, which points to
// another event, we use that event's ID if we have it. A link's own ID may be computed from its event number, so two
// links to different events can have the same ID.
func historyID(e *rpc.Event) uuid.UUID {
	if e.HasEvent {
		return e.Event.ID
	}
	return e.Link.ID
}
