package bridge

import (
	"context"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/client/fingerprint"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// A long read is fetched in pages, and a proxy may switch to another database between two of them. This file detects
// such a switch, so that one read does not mix events from both databases.

// pageProof holds the facts from which we decide whether a page comes from the same event log as the previous page.
type pageProof struct {
	hasNewCall bool // we opened a gRPC Read call for this page, which may have reached another server
	overlaps   bool // the most recently opened call first delivered the event that ended the previous page
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether we may assume, without waiting for a health check, that a page came from the same database
// as the previous page. Keep all rules for that decision here.
func (p pageProof) isEnough(part tcpext.Part) bool {
	// Client.Pager gets a stricter rule below. We recognize it as the only multi-page read that asks for the stream's
	// last event number.
	isOfPager := !part.OmitLast
	switch {
	case !part.Continues:
		return true
	// Return false to hold back the last page until we have confirmed that no proxy has switched us to another server.
	// The reader may subscribe to new events next, and those must come from the same database as its pages.
	case isOfPager && p.isLastPage:
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode keeps a multi-page read from mixing events of two databases. Call it before giving the client a page.
//
// A proxy can route any new gRPC call to a different server. So if this page needed a new call, confirmNode starts a
// health check, which fails if the server was replaced. We can usually skip waiting for the result if that call
// reread the previous page's last event and found it unchanged.
func (r *request) confirmNode(ctx context.Context) error {
	if r.part.Continues && r.proof.hasNewCall {
		r.cursor.probe = r.health.askForProbe()
	}
	if r.proof.isEnough(r.part) {
		return nil
	}
	return r.health.waitForAnswer(ctx, r.cursor.probe)
}

// recordOverlap notes whether the event just received is the one that ended the previous page. A new gRPC call rereads
// that event, because a proxy may have routed the call to another database. If it matches, so does the log up to it.
func (r *request) recordOverlap() {
	r.proof.overlaps = r.part.PreviousID != uuid.Nil && r.part.PreviousID == historyID(&r.got.Event)
}

// recordPageEvent remembers the ID of the event just added to the page, which the next page rereads if it needs a new
// gRPC call. size is the event's encoded size, including any link to it.
func (r *request) recordPageEvent(size int) {
	r.lastID = historyID(&r.got.Event)
	// Forget a large event, or the next page might download it again just to confirm that the server has the same log.
	// A health check, which we then use instead, can be faster than that download.
	if size >= fingerprint.LargeRecord {
		r.lastID = uuid.Nil
	}
}

// historyID returns the ID by which we tell whether two servers hold the same event. For a link to another event, it
// prefers the target's ID, if the server sent the target. A link's own ID may be derived from its event number alone,
// so links to different events can share one.
func historyID(e *rpc.Event) uuid.UUID {
	if e.HasEvent {
		return e.Event.ID
	}
	return e.Link.ID
}
