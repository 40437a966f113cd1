package eventstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/internal/client/paging"
	"github.com/goeventstore/eventstore/messages"
)

// Servers up to 5.0 cannot filter AllStreams, and refuse a whole page if the user may not read the target of one link in it.
// Each scavenge writes such links. So a read with a filter requests a refused page again without targets, and then reads the
// links that it returns one by one. Later pages are read in the same way until one has such a link, because pages of many links
// are much faster if the server resolves them.

// linkType is the event type of a link.
const linkType = "$>"

// fetchAllowed is fetchAllOnce, except that a link cannot make it fail if the filter drops that link.
func (r *pageReader) fetchAllowed(ctx context.Context, at paging.Place, left int64) error {
	err := r.fetchAllOnce(ctx, at, left)
	hasDroppedLinks := r.options.filter != nil && at.Filter == nil && !r.options.rawLinks && !at.RawLinks
	if !hasDroppedLinks || !errors.Is(err, ErrAccessDenied) {
		return err
	}
	at.RawLinks = true
	return r.fetchAllOnce(ctx, at, left)
}

// resolveLinks reads the links of the current page that the caller gets, with their targets.
func (r *pageReader) resolveLinks(ctx context.Context) error {
	r.resolved = make(map[Position]ResolvedEvent)
	var record messages.ResolvedEvent
	for rest := r.memory.rest; ; {
		ok, _ := rest.Next(&record, r.memory.names) // decode reports the error, after the events before it
		if !ok {
			break
		}
		if record.Event.Type != linkType {
			continue
		}
		link := DecodeEvent(&record)
		if !r.isWanted(&link) {
			continue
		}
		resolved, err := r.readLink(ctx, &link)
		if err != nil {
			return err
		}
		r.resolved[link.Position] = resolved
	}
	r.avoidsTargets = len(r.resolved) == 0
	return nil
}

// readLink reads a link again, with its target.
func (r *pageReader) readLink(ctx context.Context, link *ResolvedEvent) (ResolvedEvent, error) {
	e, err := r.c.ReadEvent(ctx, AllStreams, AtPosition(link.Position), r.historyCheck().options()...)
	isReplaced := err == nil && e.Original().ID != link.Event.ID
	if isReplaced || errors.Is(err, ErrEventNotFound) {
		err = fmt.Errorf("%w: the link at %v was removed during the read; read again", ErrHistoryChanged, link.Position)
		return e, &OpError{Op: "read", Stream: AllStreams, Err: err}
	}
	if err != nil {
		return e, renameOp(err, "read", AllStreams)
	}
	return e, nil
}

// addTarget replaces a link of the current page with what resolveLinks has read for it.
func (r *pageReader) addTarget(e *ResolvedEvent) {
	resolved, ok := r.resolved[e.Position]
	if ok {
		*e = resolved
	}
}
