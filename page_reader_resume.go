package eventstore

import (
	"context"
	"errors"
	"fmt"
)

// resumeState lets a read detect that events it has seen were rolled back, as can happen after a failover. A server
// closes its connections before it rolls back its log, so it is enough to check after each reconnect.
type resumeState struct {
	connection int64 // ID of the connection on which the pages arrived; 0 before the first page
	// fingerprint identifies the event that must still exist after a reconnect. It is usually the last one that we
	// returned. A filtered read may instead use a later event that it skipped.
	fingerprint eventFingerprint
	restartAt   Checkpoint // where a filtered read resumes after a reconnect, if the log is unchanged
	reconnected bool       // the read has continued on a new connection
}

func (state *resumeState) recordReturned(e *ResolvedEvent) {
	state.fingerprint = fingerprintOf(e)
	state.restartAt = e.Checkpoint()
}

// read makes the next page the current page. left is how many events the caller still wants, or 0 for all.
//
// All pages of a read must come from the same log. But after a reconnect, the request is resent, possibly to a server
// with different events. So if a page after the first arrives on a new connection, we discard it. We check that this
// server has the last event that we read, and then fetch the page again.
func (r *pageReader) read(ctx context.Context, left int64) error {
	for {
		if r.needsHistoryCheck() && r.resume.connection != r.c.transport.Connection() {
			if err := r.resumeAfterReconnect(ctx); err != nil {
				return err
			}
		}

		from := r.next
		isFirst := !r.needsHistoryCheck()
		err := r.readPage(ctx, left)
		if !r.memory.hasReply {
			return err
		}

		connection := r.memory.call.Connection()
		if !isFirst && connection != r.resume.connection {
			r.dropPage(from)
			continue
		}

		r.resume.connection = connection
		if err == nil && r.resume.reconnected {
			r.advanceRestartPoint(ctx)
		}
		return err
	}
}

// needsHistoryCheck reports whether the read has made progress that we must verify after a reconnect. Even a filtered
// scan that found nothing counts as progress, because the new server may have matches in the part that we skipped.
func (r *pageReader) needsHistoryCheck() bool {
	hasSearched := r.options.filter != nil && r.next != r.resume.restartAt
	return !r.resume.fingerprint.IsZero() || hasSearched
}

// dropPage discards the rest of the current page, and makes the next page start at from.
func (r *pageReader) dropPage(from Checkpoint) {
	r.next = from
	r.end = false
	r.noProgressErr = nil
	r.first = ResolvedEvent{}
	r.memory.setPage(nil, false)
}

func (r *pageReader) historyCheck() historyCheck {
	return historyCheck{r.c, r.stream, r.options.callOptions}
}

// resumeAfterReconnect checks that the new server has the last event that we saw, so that the read can continue. It
// rewinds a filtered read to that event, because this server may have matches in the part that we skipped since.
func (r *pageReader) resumeAfterReconnect(ctx context.Context) (err error) {
	// Discard any prefetched page. It could lack events if its request was resent to a node that was still catching up.
	r.memory.pages.DropAhead()

	state := &r.resume
	connection := r.c.transport.Connection()
	if !state.fingerprint.IsZero() {
		connection, err = r.historyCheck().confirm(ctx, state.fingerprint)
	}
	if errors.Is(err, ErrHistoryChanged) {
		return fmt.Errorf("%w; discard the events of this read and begin again", err)
	}
	if err != nil {
		return err
	}

	state.reconnected = state.connection != 0
	state.connection = connection
	r.last = -1
	if r.options.filter != nil {
		r.next = state.restartAt
		r.useServerFilter()
	}
	return nil
}

// advanceRestartPoint saves the progress of a filtered read after a page without matches. Otherwise each reconnect
// would restart a long scan, which might never finish on a bad network.
//
// A position alone is not enough to resume from, because the log may differ after a failover. So we also read the event
// at that position, matching or not, to look for it after a reconnect. If that read fails, we save nothing.
func (r *pageReader) advanceRestartPoint(ctx context.Context) {
	at, isPosition := r.next.Position()
	if r.options.filter == nil || r.hasEvents() || r.end || !isPosition {
		return
	}

	page, err := r.c.ReadPage(ctx, AllStreams, AtPosition(at), 1, r.historyCheck().options(RawLinks())...)
	if err == nil && len(page.Events) > 0 && r.resume.connection == r.c.transport.Connection() {
		r.resume.fingerprint = fingerprintOf(&page.Events[0])
		r.resume.restartAt = r.next
	}
}
