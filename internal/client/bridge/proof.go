package bridge

import (
	"context"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/mark"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// A long read can span several gRPC calls. Between them, a proxy can switch to a node with a different history. So a
// new call starts one event early where it can. If that event is the last event of the previous page, the node has the
// same history up to there. Otherwise the page waits for a health check of the node, which costs a round trip.

// pageProof holds the facts from which we decide whether a page comes from the same event log as the previous page. A
// proxy may have switched to another server in between.
type pageProof struct {
	hasNewCall bool // a new call was opened for this page
	overlaps   bool // the latest new call started with the last event of the previous page
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether the page can be sent without waiting for a health check to confirm that the node was not
// replaced. This is the only place that decides it.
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

// confirmNode guards against a read whose pages come from different nodes. Whenever a read continues on a new gRPC
// call, it triggers a health check. It waits for that check unless pageProof.isEnough allows sending the page at once.
// A successful check proves that all earlier replies came from the same node.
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
	if size >= mark.LargeRecord { // rereading a large event could be slower than a health check of the node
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
