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

// underived returns the part of the global log, $all, that the server may not yet have copied to the listener's source.
// Such a part exists because a background job fills user-defined indexes, category streams ($ce-) and event type
// streams ($et-) from the log. If the listener reads anything else, the result is empty.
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

// unindexed returns the part of the global log that the server has probably not yet added to the listener's
// user-defined index. We can neither ask for that index's progress nor infer it from the index's contents. As an
// estimate, we use the progress of the server's built-in index of all events, $idx-all.
func (f *finder) unindexed(ctx context.Context, at eventstore.Checkpoint) (scan, error) {
	s, err := f.scanOfLog(ctx, f.cfg.Index())
	if err != nil {
		return s, err
	}

	// Do not call the user's Config.Pick callback here. It expects only events from the listener's index, but we are
	// reading the global log, which also has events that the index will never contain. Apply just Config.Filter.
	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) {
		return f.cfg.Filter.Match(e.Original()), nil
	}

	last, err := f.lastIndexed(ctx)
	switch {
	case err == nil:
		s.from = ordering.Later(at, last.Checkpoint())
	case errors.Is(err, eventstore.ErrEventNotFound) || errors.As(err, new(*eventstore.ServerError)):
		// We do not know how far the server has indexed, so treat everything after the listener's checkpoint as not
		// indexed. This happens if the index is empty, or if a purge of deleted events has left it unreadable.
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

// unlinked returns the part of the global log whose events may not be in the listener's stream yet. The server fills
// that stream with a background job, which reads the log and appends a link for each matching event. We learn how far
// the job has come from its saved checkpoint or from its last link, whichever is later.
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
		if e.Event == nil || !f.getsLink(e.Original()) {
			return false, nil
		}
		// Skip the user's filter function, Config.Pick. It may expect a link to this event, and no link exists yet.
		return f.cfg.Filter == nil || f.cfg.Filter.Match(e.Event), nil
	}

	opts := []eventstore.ReadOption{f.cfg.Call(), eventstore.RawLinks()}
	saved, err := f.cfg.Client.LastEvent(ctx, "$projections-"+index.ProjectionOf(f.cfg.Stream)+"-checkpoint", opts...)
	if err == nil { // this checkpoint only shortens our search, so we can do without it
		s.from, _ = causeOf(saved.Original())
	}

	link, err := f.cfg.Client.LastEvent(ctx, f.cfg.Stream, opts...)
	switch {
	case errors.Is(err, eventstore.ErrStreamNotFound):
		return s, nil
	case errors.Is(err, eventstore.ErrEventNotFound):
		// The stream was emptied, so no last link tells us how far the server has got. Assume that it is not behind.
		return scan{}, nil
	case err != nil:
		return s, err
	}

	cause, hasCause := causeOf(link.Original())
	// A link from the server carries a log position. Without one, assume that an application writes the stream
	// directly.
	if !hasCause {
		return scan{}, nil
	}
	s.from = ordering.Later(s.from, cause)
	return s, nil
}

// scanOfLog prepares a search of the global log for the events that index x would list. Its filter may match more.
func (f *finder) scanOfLog(ctx context.Context, x filters.Index) (scan, error) {
	filter := x.Superset()
	end, err := f.cfg.EndOf(ctx, eventstore.AllStreams)
	return scan{stream: eventstore.AllStreams, filter: &filter, end: end}, err
}

// getsLink reports whether e belongs in the server-built stream that the listener reads, given default server settings.
// "$ce-X" gets the events of all streams named "X-...", and "$et-X" gets all non-system events of type X.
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

// causeOf returns the log position of the event that made the server generate e. The server's background jobs store
// that position in the metadata of the links and checkpoints that they write. ok is false if e has no such position.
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
