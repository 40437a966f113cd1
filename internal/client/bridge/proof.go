package bridge

import (
	"context"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/mark"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// A proxy can replace the node between two calls of a read, and the new node may have another history. So a new call
// begins one event early where it can. If that event is the last one of the previous page, the node has the history so
// far. Otherwise the page waits for a probe, which costs a round trip.

// pageProof has what the calls for a page have shown about their node.
type pageProof struct {
	hasNewCall bool // the page does not only come from the call of its cursor
	overlaps   bool // the last new call has begun with the last event of the previous page
	isLastPage bool // it reaches the end of the stream or the log
}

// isEnough reports whether a page has proved its node, so that it need not wait for a probe. Nothing else decides that.
func (p pageProof) isEnough(part tcpext.Part) bool {
	isOfPager := !part.OmitLast // only a Pager asks for that number
	switch {
	case !part.Continues:
		return true
	case isOfPager && p.isLastPage: // its caller goes on with what it has learned from other calls, such as a subscription
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode returns when the page may be sent. Each new call of a read that continues asks for a probe, whether its
// page waits for that or not. Once the probe has found the same node, all earlier replies were replies of that node.
func (r *request) confirmNode(ctx context.Context) error {
	if r.part.Continues && r.proof.hasNewCall {
		r.cursor.probe = r.health.askForProbe()
	}
	if r.proof.isEnough(r.part) {
		return nil
	}
	return r.health.waitForAnswer(ctx, r.cursor.probe)
}

// noteOverlap is called for an event in r.got that comes before the page.
func (r *request) noteOverlap() {
	r.proof.overlaps = r.part.PreviousID != uuid.Nil && r.part.PreviousID == historyID(&r.got.Event)
}

// notePageEvent is called for each event in r.got that the page gets. size is that of its encoded records.
func (r *request) notePageEvent(size int) {
	r.lastID = historyID(&r.got.Event)
	if size >= mark.LargeRecord { // reading it twice could take longer than a probe
		r.lastID = uuid.Nil
	}
}

// historyID returns the ID by which an event shows its history. Like the client's own check, it prefers the target of a
// link, because a link can have the same ID in two histories.
func historyID(e *rpc.Event) uuid.UUID {
	if e.HasEvent {
		return e.Event.ID
	}
	return e.Link.ID
}
