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

// underived returns the range of the global log, $all, whose events may still be on their way to the listener.
//
// The server builds some event sources from that log in the background, so they lag behind it. We check user-defined
// indexes, and the streams that collect events by category ($ce-) or type ($et-). For all others, the range is empty.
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

// unindexed estimates which part of the global log the listener's user-defined index has yet to process. The server
// does not report the progress of an index, and the log does not show which events belong in one. So as a stand-in, we
// use the last event of the built-in index $idx-all, and assume that both indexes are equally far along.
func (f *finder) unindexed(ctx context.Context, at eventstore.Checkpoint) (scan, error) {
	s, err := f.scanOfLog(ctx, f.cfg.Index())
	if err != nil {
		return s, err
	}

	// This search also returns events that will never be in the listener's index. The user's Config.Pick callback does
	// not expect those, so do not call it. Apply only the listener's filter.
	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) {
		return f.cfg.Filter.Match(e.Original()), nil
	}

	last, err := f.lastIndexed(ctx)
	switch {
	case err == nil:
		s.from = ordering.Later(at, last.Checkpoint())
	case errors.Is(err, eventstore.ErrEventNotFound) || errors.As(err, new(*eventstore.ServerError)):
		// We cannot tell how far indexing has got, so search everything after the listener's checkpoint. This happens
		// if the server's index is empty, or if a purge of deleted events has left it unreadable.
		s.from = at
		err = nil
	}
	return s, err
}

// lastIndexed returns the newest event in $idx-all, the server's built-in index over the whole log. Asking for it
// directly is slow, because the server sorts the entire index to answer. So we first try a shortcut: if the log's
// newest event is already indexed, that is the one.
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

// unlinked returns the part of the global log that may hold events still to be added to the listener's stream. A server
// job, called a projection, reads the log and appends links to streams such as $ce-order. We learn how far it has read
// from its newest link, or from its own checkpoint, which can be later if the stream is quiet.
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

	// Look for events that the server will later add to the listener's stream as links, and that pass our filter. Do
	// not call the user's Config.Pick callback: it may inspect the link, which does not exist yet.
	s.wants = func(e *eventstore.ResolvedEvent) (bool, error) {
		if e.Event == nil || !f.getsLink(e.Original()) {
			return false, nil
		}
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
	// The server stamps each link that it adds to this stream with a log position. If this link has none, someone else
	// wrote it. We then expect no further links from the server, so there is nothing to search for.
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

// getsLink reports whether the server, with default settings, would list e in the listener's $ce- or $et- stream.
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

// causeOf returns the position in the global log that is stored in e's metadata, if there is one. The server has
// background jobs that read the log and write events of their own. In those events, they note how far they have read.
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
