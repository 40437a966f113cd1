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

// pageProof holds the facts from which we decide whether a page may come from another database than the previous page.
type pageProof struct {
	hasNewCall bool // we opened a gRPC Read call for this page, which may have reached another server
	overlaps   bool // is true if the newest call also returned the previous page's last event, so the logs match
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether we can trust that a proxy has not switched us to another database since the previous page.
// If not, the page must wait for a health check, which detects a switch. Keep all rules for that decision here.
func (p pageProof) isEnough(part tcpext.Part) bool {
	// All multi-page reads set OmitLast except those of Client.Pager, which needs the stream's last event number.
	isOfPager := !part.OmitLast
	switch {
	case !part.Continues:
		return true
	// A caller of Client.Pager may subscribe after the last page, and must not get events from a different database. So
	// before we send the last page, we always wait for a health check to confirm that the server is still the same.
	case isOfPager && p.isLastPage:
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode keeps a multi-page read from mixing events of two databases. Call it before giving the client a page.
//
// A proxy can route any new gRPC call to a different server. So if this page needed a new call, confirmNode starts a
// health check, which fails if the server has changed. It waits for the result unless pageProof.isEnough finds other
// evidence, such as that the new call also returned the previous page's last event unchanged.
func (r *request) confirmNode(ctx context.Context) error {
	if r.part.Continues && r.proof.hasNewCall {
		r.cursor.probe = r.health.askForProbe()
	}
	if r.proof.isEnough(r.part) {
		return nil
	}
	return r.health.waitForAnswer(ctx, r.cursor.probe)
}

// recordOverlap records whether the event just received has the ID of the previous page's last event. If so, we trust
// that the new gRPC call reads the same log up to there, even if a proxy has routed it to another server.
func (r *request) recordOverlap() {
	r.proof.overlaps = r.part.PreviousID != uuid.Nil && r.part.PreviousID == historyID(&r.got.Event)
}

// recordPageEvent saves the ID of the event just added to the page. The next page may reread that event and compare
// IDs, to verify that it comes from the same database. size is the encoded size of the event and of any link to it.
func (r *request) recordPageEvent(size int) {
	r.lastID = historyID(&r.got.Event)
	// Do not make the next page reread a large event just to compare its ID, which can be slow. Without an ID, that
	// page verifies that the database is the same by waiting for a health check instead.
	if size >= fingerprint.LargeRecord {
		r.lastID = uuid.Nil
	}
}

// historyID returns the ID that we compare to tell whether two servers hold the same event. For a link (an event that
// points to another), it prefers the ID of the target, if the server sent the target. A link's own ID may be derived
// from just its event number, so links to different events can have the same ID on two servers.
func historyID(e *rpc.Event) uuid.UUID {
	if e.HasEvent {
		return e.Event.ID
	}
	return e.Link.ID
}
