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
	hasNewCall bool // we opened a gRPC Read call for this page, which may have reached another server
	overlaps   bool // the latest new call started with the last event of the previous page
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether the page can be sent without waiting for a health check to confirm that the node was not
// replaced. This is the only place that decides it.
func (p pageProof) isEnough(part tcpext.Part) bool {
	// Work out whether the request comes from the client's Pager type. All other long reads set OmitLast, because only
	// a Pager needs the stream's last event number.
	isOfPager := !part.OmitLast
	switch {
	case !part.Continues:
		return true
	// The last page ends a Pager's read, and its caller goes on to combine the pages with other calls' results, such as
	// a subscription's events. So always confirm first that we are still talking to the same server.
	case isOfPager && p.isLastPage:
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode runs before a page is sent, and keeps a long read from mixing pages of different nodes.
//
// If the read had to continue on a new gRPC call, a proxy may have routed that call to another node. So confirmNode
// starts a health check, whose success proves that all replies so far came from the same node. It then waits for the
// result, unless pageProof.isEnough says that the page is safe to send without it.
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
	// Given this ID, a new gRPC call for the next page can reread the event to verify that the node has the same log.
	// Rereading a large event could be slower than a health check, so we clear the ID. If the next page needs a new
	// call, it then waits for a health check.
	if size >= mark.LargeRecord {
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
