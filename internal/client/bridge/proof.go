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

// pageProof is our evidence on whether two consecutive pages of a read came from the same database.
type pageProof struct {
	hasNewCall bool // we opened a gRPC Read call for this page, which may have reached another server
	overlaps   bool // this page's gRPC call returned the previous page's last event too, with the same ID
	isLastPage bool // the page reaches the end of the stream or the log
}

// isEnough reports whether we can trust that this page came from the same database as the previous one. A proxy may
// have switched databases in between. If in doubt, the caller waits for a health check. Keep all such rules here.
func (p pageProof) isEnough(part tcpext.Part) bool {
	// Recognize a request from private.NewPager: it is the only multi-page reader that does not set OmitLast.
	isOfPager := !part.OmitLast
	switch {
	case !part.Continues:
		return true
	// Always require a health check for a Pager's last page. The application may go on to subscribe from there, and
	// must not end up mixing events from two databases.
	case isOfPager && p.isLastPage:
		return false
	}
	return !p.hasNewCall || p.overlaps
}

// confirmNode makes sure that this page comes from the same database as the earlier pages. Call it before sending.
//
// A proxy can route each new gRPC call to a different server. So a page that needed a new call triggers a health check,
// which detects a changed server. We skip waiting for the result if we already have enough other evidence.
func (r *request) confirmNode(ctx context.Context) error {
	if r.part.Continues && r.proof.hasNewCall {
		r.cursor.probe = r.health.askForProbe()
	}
	if r.proof.isEnough(r.part) {
		return nil
	}
	return r.health.waitForAnswer(ctx, r.cursor.probe)
}

// recordOverlap records whether the event just received is the one that ended the previous page. We reread that event
// on purpose. If its ID is unchanged, we trust that the log is the same up to there, even if a proxy switched servers.
func (r *request) recordOverlap() {
	r.proof.overlaps = r.part.PreviousID != uuid.Nil && r.part.PreviousID == historyID(&r.got.Event)
}

// recordPageEvent saves the ID of the latest event on this page. The next page can reread that event, to check that it
// still talks to the same database. size is the number of bytes that rereading it would download.
func (r *request) recordPageEvent(size int) {
	r.lastID = historyID(&r.got.Event)
	// Save no ID for a large event, because rereading it would be slow. The next page then relies on a health check to
	// confirm that the database is the same.
	if size >= fingerprint.LargeRecord {
		r.lastID = uuid.Nil
	}
}

// historyID returns the ID by which we check that two servers hold the same event. A link is an event that points to
// another event. For a link, we use the ID of its target if we have it. The link's own ID is weak evidence, because it
// may be derived from just its event number.
func historyID(e *rpc.Event) uuid.UUID {
	if e.HasEvent {
		return e.Event.ID
	}
	return e.Link.ID
}
