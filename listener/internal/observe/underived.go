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

// underived returns the range of the global log, $all, whose events may still be on their way to the listener. The
// server builds user-defined indexes and the streams of a category ($ce-) or type ($et-) from the log in the
// background, so these lag behind it. For any other source, the range is empty.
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

// unindexed estimates which part of the global log the server has yet to add to the listener's user-defined index. The
// server does not report that, and we cannot work it out, as we cannot tell which events the index should contain. So
// we look at the server's built-in index of all events, $idx-all, and assume that ours is equally far along.
func (f *finder) unindexed(ctx context.Context, at eventstore.Checkpoint) (scan, error) {
	s, err := f.scanOfLog(ctx, f.cfg.Index())
	if err != nil {
		return s, err
	}

	// We are reading the log itself, so we also see events that the listener's index will never contain. The user's
	// Config.Pick callback was written for indexed events only, so skip it and apply just the listener's filter.
	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) {
		return f.cfg.Filter.Match(e.Original()), nil
	}

	last, err := f.lastIndexed(ctx)
	switch {
	case err == nil:
		s.from = ordering.Later(at, last.Checkpoint())
	case errors.Is(err, eventstore.ErrEventNotFound) || errors.As(err, new(*eventstore.ServerError)):
		// We cannot tell which events the server has indexed, so assume that none after the listener's checkpoint are.
		// We get here if the index is empty, or unreadable, as it can be after deleted events are purged.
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

// unlinked returns the range of the global log whose events may not have reached the listener's stream yet. A
// background job on the server goes through the log, and adds a pointer to each matching event to that stream. The
// range starts at the job's saved checkpoint or at the last event that it added, whichever is later.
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
		// Do not call Config.Pick. It may inspect the event's entry in the listener's stream, which is not written yet.
		return f.cfg.Filter == nil || f.cfg.Filter.Match(e.Event), nil
	}

	opts := []eventstore.ReadOption{f.cfg.Call(), eventstore.RawLinks()}
	saved, err := f.cfg.Client.LastEvent(ctx, "$projections-"+index.ProjectionOf(f.cfg.Stream)+"-checkpoint", opts...)
	if err == nil { // the projection's checkpoint only lets us search less of the log, so we can do without it
		s.from, _ = causeOf(saved.Original())
	}

	link, err := f.cfg.Client.LastEvent(ctx, f.cfg.Stream, opts...)
	switch {
	case errors.Is(err, eventstore.ErrStreamNotFound):
		return s, nil
	case errors.Is(err, eventstore.ErrEventNotFound):
		// The stream was emptied. Without its last event we cannot tell where to start searching, so search nothing.
		return scan{}, nil
	case err != nil:
		return s, err
	}

	cause, hasCause := causeOf(link.Original())
	// If the last entry did not come from $all, assume that an application writes the stream, so it cannot lag.
	if !hasCause {
		return scan{}, nil
	}
	s.from = ordering.Later(s.from, cause)
	return s, nil
}

// scanOfLog prepares a search of the global log for events that belong in index x. It may match other events too.
func (f *finder) scanOfLog(ctx context.Context, x filters.Index) (scan, error) {
	filter := x.Superset()
	end, err := f.cfg.EndOf(ctx, eventstore.AllStreams)
	return scan{stream: eventstore.AllStreams, filter: &filter, end: end}, err
}

// getsLink reports whether the server, with default settings, would add a pointer to e to the listener's stream. It
// does that for "$ce-X" if e's stream name starts with "X-", and for "$et-X" if e is a non-system event of type X.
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

// causeOf returns the log position that the server was processing when it generated e. The server's background jobs
// read the global log, and put their position in the metadata of each event they write. If e has none, ok is false.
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
