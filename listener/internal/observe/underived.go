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

// underived returns a scan of the events in $all that the server has yet to index or link. It applies if the listener
// follows a user-defined index or a projection stream ($ce-, $et-), which lag behind $all. For other streams the scan
// is empty. The parameter at is the listener's checkpoint.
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

// unindexed returns a scan of the part of $all that a user-defined index has not processed yet. We have to estimate
// where that part starts: the server does not report an index's progress, and $all does not show which events belong in
// the index. We assume that the user-defined index is as far along as the built-in index $idx-all.
func (f *finder) unindexed(ctx context.Context, at eventstore.Checkpoint) (scan, error) {
	s, err := f.scanOfLog(ctx, f.cfg.Index())
	if err != nil {
		return s, err
	}

	// Select events by the listener's filter alone. The user's predicate Config.Pick expects only events of the
	// user-defined index that the listener follows. This scan of $all also returns others, so it must not call Pick.
	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) {
		return f.cfg.Filter.Match(e.Original()), nil
	}

	last, err := f.lastIndexed(ctx)
	switch {
	case err == nil:
		s.from = ordering.Later(at, last.Checkpoint())
	case errors.Is(err, eventstore.ErrEventNotFound) || errors.As(err, new(*eventstore.ServerError)):
		// The index is empty, or reading it fails after a scavenge. Scan from the listener's checkpoint instead.
		s.from = at
		err = nil
	}
	return s, err
}

// lastIndexed returns the last event of $idx-all. Reading the index backward is expensive, because the server sorts all
// of it. So we first look up the log's newest event in the index, and read backward only if it is missing.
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

// unlinked returns the range of $all that is still unprocessed by the projection that writes the followed stream. The
// range starts after the event for which the projection wrote its last link, or at the projection's own checkpoint if
// that is later, as it can be for a quiet stream.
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

	// Select the events that the projection will link into the followed stream, and that pass the listener's filter. Do
	// not call the user's predicate Config.Pick: it may inspect an event's link, and these events have none yet.
	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) {
		if e.Event == nil || !f.getsLink(e.Original()) {
			return false, nil
		}
		return f.cfg.Filter == nil || f.cfg.Filter.Match(e.Event), nil
	}

	opts := []eventstore.ReadOption{f.cfg.Call(), eventstore.RawLinks()}
	saved, err := f.cfg.Client.LastEvent(ctx, "$projections-"+index.ProjectionOf(f.cfg.Stream)+"-checkpoint", opts...)
	if err == nil { // the checkpoint only shortens the scan, so an error does not matter
		s.from, _ = causeOf(saved.Original())
	}

	link, err := f.cfg.Client.LastEvent(ctx, f.cfg.Stream, opts...)
	switch {
	case errors.Is(err, eventstore.ErrStreamNotFound):
		return s, nil
	case errors.Is(err, eventstore.ErrEventNotFound):
		// Truncation removed the last link that the projection wrote, so we do not know where to start. Scan nothing.
		return scan{}, nil
	case err != nil:
		return s, err
	}

	cause, hasCause := causeOf(link.Original())
	if !hasCause { // a projection stores its $all position in each link; this has none, so no projection wrote it
		return scan{}, nil
	}
	s.from = ordering.Later(s.from, cause)
	return s, nil
}

// scanOfLog returns a scan of the whole $all stream. Its filter matches every event of the given index, and maybe more.
func (f *finder) scanOfLog(ctx context.Context, x filters.Index) (scan, error) {
	filter := x.Superset()
	end, err := f.cfg.EndOf(ctx, eventstore.AllStreams)
	return scan{stream: eventstore.AllStreams, filter: &filter, end: end}, err
}

// getsLink reports whether a system projection with its default settings links an event to the followed stream.
func (f *finder) getsLink(e *eventstore.Event) bool {
	category, isCategory := strings.CutPrefix(f.cfg.Stream, "$ce-")
	if isCategory {
		return strings.HasPrefix(e.Stream, category+"-")
	}
	return f.cfg.Stream == "$et-"+e.Type && !index.IsLeftOut(e.Stream, e.Type)
}

// storedAt returns when an event was stored. For a link of a projection, that is the time of its target.
func (f *finder) storedAt(e *eventstore.ResolvedEvent) time.Time {
	if e.Event != nil && f.getsLink(e.Event) {
		return e.Event.Created
	}
	return e.Original().Created
}

// causeOf returns how far a projection had read $all when it wrote e, which is a link or the projection's checkpoint.
// ok is false if the metadata of e has no such position.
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
