package bridge

import (
	"context"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/mark"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// A proxy can replace the node between two calls of a read, and the new node may have a different history. So a new
// call starts one event early where it can. If that event is the last event of the previous page, the node has the same
// history up to there. Otherwise the page waits for a probe, which costs a round trip.

// pageProof holds the evidence on whether a page comes from the same server history as the previous page of its read.
type pageProof struct {
	hasNewCall bool // a new call was opened for this page
	overlaps   bool // the latest new call started with the last event of the previous page
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether the page can be sent without waiting for a probe to verify the node. This is the only place
// that decides it.
func (p pageProof) isEnough(part tcpext.Part) bool {
	isOfPager := !part.OmitLast // only a Pager asks for the stream's last event number
	switch {
	case !part.Continues:
		return true
	// Always verify the node before a Pager's last page. Its caller goes on to combine the pages with the results of
	// other calls, such as a subscription.
	case isOfPager && p.isLastPage:
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode waits, if necessary, until a health check (probe) has confirmed that the page comes from the same node as
// the earlier pages. Whenever a read continues on a new call, we ask for a probe, even if this page need not wait for
// it. A successful probe proves that all replies before it came from the same node.
func (r *request) confirmNode(ctx context.Context) error {
	if r.part.Continues && r.proof.hasNewCall {
		r.cursor.probe = r.health.askForProbe()
	}
	if r.proof.isEnough(r.part) {
		return nil
	}
	return r.health.waitForAnswer(ctx, r.cursor.probe)
}

// recordOverlap records whether the event in r.got, which precedes the page, is the last event of the previous page.
func (r *request) recordOverlap() {
	r.proof.overlaps = r.part.PreviousID != uuid.Nil && r.part.PreviousID == historyID(&r.got.Event)
}

// recordPageEvent records the event in r.got as the page's last event so far, so that the next page can check for it.
// size is the size of its encoded records.
func (r *request) recordPageEvent(size int) {
	r.lastID = historyID(&r.got.Event)
	if size >= mark.LargeRecord { // do not reread a large event, which could take longer than a probe
		r.lastID = uuid.Nil
	}
}

// historyID returns the event ID that we compare to tell whether two servers have the same log. For a link it prefers
// the ID of the target event, as the client does, because a link can have the same ID in two different logs.
func historyID(e *rpc.Event) uuid.UUID {
	if e.HasEvent {
		return e.Event.ID
	}
	return e.Link.ID
}
