package observe

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// underived returns the range of the global log, $all, whose events may not have reached the listener's stream yet. The
// server fills some streams from $all in the background, so they lag. These are the category ($ce-) and event type
// ($et-) streams, and user-defined indexes. For any other stream, the range is empty.
func (f *finder) underived(ctx context.Context, at eventstore.Checkpoint) (scan, error) {
	if f.cfg.Index().IsUserDefined() {
		return f.unindexed(ctx, at)
	}
	isProjected := strings.HasPrefix(f.cfg.Stream, "$ce-") || strings.HasPrefix(f.cfg.Stream, "$et-")
	if !isProjected || f.isLogDenied.Load() {
		return scan{}, nil
	}
	return f.unlinked(ctx)
}

// unindexed estimates which range of the global log the server has yet to add to the index that the listener reads. The
// server does not reveal the progress of a user-defined index. So we assume that it has come as far as the built-in
// index of all events, $idx-all.
func (f *finder) unindexed(ctx context.Context, at eventstore.Checkpoint) (scan, error) {
	s, err := f.scanOfLog(ctx, f.cfg.Index())
	if err != nil {
		return s, err
	}

	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) { return f.cfg.WillOffer(e.Original()), nil }

	last, err := f.lastIndexed(ctx)
	switch {
	case err == nil:
		s.from = ordering.Later(at, last.Checkpoint())
	case errors.Is(err, eventstore.ErrEventNotFound) || errors.As(err, new(*eventstore.ServerError)):
		// We cannot tell how far the index has come: it is empty, or a purge of deleted events has made it unreadable.
		// To be safe, search everything after the listener's checkpoint.
		s.from = at
		err = nil
	}
	return s, err
}

// lastIndexed returns the newest event in $idx-all, the server's built-in index over the whole log. Reading that index
// backward is slow, because the server sorts all of it first. So we try a shortcut: take the newest event in the log,
// and see whether it is already indexed.
func (f *finder) lastIndexed(ctx context.Context) (eventstore.ResolvedEvent, error) {
	call := f.cfg.Call()
	inIndex := eventstore.StreamPrefix(index.All)
	newest, err := f.cfg.Client.LastEvent(ctx, eventstore.AllStreams, call, eventstore.ExcludeSystemEvents())
	if err != nil {
		return newest, err
	}
	indexed, err := f.cfg.Client.ReadEvent(ctx, eventstore.AllStreams, eventstore.AtPosition(newest.Position), call, inIndex)
	if errors.Is(err, eventstore.ErrEventNotFound) {
		return f.cfg.Client.LastEvent(ctx, eventstore.AllStreams, call, inIndex)
	}
	return indexed, err
}

// unlinked returns the range of the global log whose events may not be in the listener's stream yet. A background job
// on the server fills that stream, by appending a link to each matching event in the log. The range starts at the job's
// last known position.
func (f *finder) unlinked(ctx context.Context) (scan, error) {
	s, err := f.scanOfLog(ctx, filters.Index{Name: "$idx-" + f.cfg.Stream[1:]})
	if errors.Is(err, eventstore.ErrAccessDenied) {
		wasDenied := f.isLogDenied.Swap(true)
		if !wasDenied {
			f.cfg.Logger.WarnContext(ctx,
				"a listener may not read $all, so CatchUp, Check and Status miss events that have no link yet; "+
					"grant read access to $all to include them", slog.String("listener", f.cfg.Name))
		}
		return scan{}, nil
	}
	if err != nil {
		return s, err
	}

	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) {
		return e.Event != nil && f.getsLink(e.Original()) && f.cfg.WillOffer(e.Event), nil
	}

	opts := []eventstore.ReadOption{f.cfg.Call(), eventstore.RawLinks()}
	saved, err := f.cfg.Client.LastEvent(ctx, "$projections-"+index.ProjectionOf(f.cfg.Stream)+"-checkpoint", opts...)
	if err == nil { // ignore errors: without this checkpoint, we just search more of the log
		s.from, _ = causeOf(saved.Original())
	}

	link, err := f.cfg.Client.LastEvent(ctx, f.cfg.Stream, opts...)
	switch {
	case errors.Is(err, eventstore.ErrStreamNotFound):
		return s, nil
	case errors.Is(err, eventstore.ErrEventNotFound):
		// All events in the stream were deleted, so nothing shows how far the server has filled it. Assume no lag.
		return scan{}, nil
	case err != nil:
		return s, err
	}

	cause, hasCause := causeOf(link.Original())
	// When the server copies an event into this stream, it records where the event came from. The last entry has no
	// such origin, so assume that an application writes the stream directly. Then there is nothing to wait for.
	if !hasCause {
		return scan{}, nil
	}
	s.from = ordering.Later(s.from, cause)
	return s, nil
}

// scanOfLog prepares a search of the global log for the events that belong in index x. It may find other events too.
func (f *finder) scanOfLog(ctx context.Context, x filters.Index) (scan, error) {
	filter := x.Superset()
	end, err := f.cfg.EndOf(ctx, eventstore.AllStreams)
	return scan{stream: eventstore.AllStreams, filter: &filter, end: end}, err
}

// getsLink reports whether the server will add e to the listener's stream, assuming default server settings. For
// example, "$ce-order" gets the events of stream "order-1", and "$et-Paid" gets all non-system events of type Paid.
func (f *finder) getsLink(e *eventstore.Event) bool {
	category, isCategory := strings.CutPrefix(f.cfg.Stream, "$ce-")
	if isCategory {
		return strings.HasPrefix(e.Stream, category+"-")
	}
	return f.cfg.Stream == "$et-"+e.Type && !index.IsLeftOut(e.Stream, e.Type)
}

// storedAt returns when an event was written. For a link that the server generated, it uses the original event's time.
func (f *finder) storedAt(e *eventstore.ResolvedEvent) time.Time {
	if e.Event != nil && f.getsLink(e.Event) {
		return e.Event.Created
	}
	return e.Original().Created
}

// causeOf takes an event that the server generated, such as a link, and returns the log position of the event that it
// was generated from. ok is false if e's metadata has no such position.
func causeOf(e *eventstore.Event) (_ eventstore.Checkpoint, ok bool) {
	tag := struct {
		Commit  int64 `json:"$c"`
		Prepare int64 `json:"$p"` // -1 before the first event
	}{Prepare: -1}
	err := json.Unmarshal(e.Metadata, &tag)
	if err != nil || tag.Prepare < 0 {
		return eventstore.Start, false
	}
	return eventstore.AfterPosition(eventstore.Position(tag)), true
}
