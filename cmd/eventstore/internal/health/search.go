package health

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
)

const (
	searchLimit  = 2 * time.Second // for one check
	maxListeners = 1000
	maxSpans     = 16
)

// search finds the streams that have checkpoints. No request lists them, so it reads events of their type backward from the end
// of the log. If a projection links those events, it reads the log only as far as the projection is behind. If a check runs out
// of time, the next one continues the search, and also reads the new part of the log.
type search struct {
	streams map[string]bool
	head    eventstore.Position // the end of the log at the last check; zero before the first
	spans   []span              // what is left to read
	isFull  bool                // there are more than maxListeners
}

// span is a part of the log or of a projection's stream.
type span struct {
	stream string
	filter eventstore.Filter // for $all
	from   eventstore.Checkpoint
	downTo eventstore.Position // for $all
	size   int                 // of the next page; 0 before the first
}

// findListeners returns the names of the streams that may have checkpoints, and whether it could search for them.
func (k *check) findListeners(ctx context.Context, projections []admin.Projection) (streams []string, ok bool) {
	s := &k.search
	until := time.Now().Add(searchLimit)
	err := k.planSearch(ctx, projections)
	if err == nil {
		s.spans, err = k.readSpans(ctx, s.spans, until)
	}
	const advice = "name their checkpoint streams with \"eventstore status --listener\""
	switch {
	case errors.Is(err, eventstore.ErrAccessDenied):
		k.note("Could not search for listeners because this user is not allowed to read $all: %s.", advice)
	case err != nil:
		k.fail("Some listeners", err)
	case s.isFull:
		k.note("Only the first %d listeners found were checked: %s.", maxListeners, advice)
	case len(s.spans) > 0:
		k.note("The search for listeners did not reach the start of the log within %v, so listeners that stopped long ago may be missing: %s.",
			searchLimit, advice)
		return slices.Concat(slices.Collect(maps.Keys(s.streams)), k.siblings(ctx)), true
	}
	return slices.Collect(maps.Keys(s.streams)), err == nil
}

// planSearch adds the spans that no earlier check has planned.
func (k *check) planSearch(ctx context.Context, projections []admin.Projection) error {
	s := &k.search
	last, err := k.Client.ReadEvent(ctx, eventstore.AllStreams, eventstore.End, k.readOptions()...)
	if errors.Is(err, eventstore.ErrEventNotFound) || err == nil && last.Position == s.head && s.streams != nil {
		return nil
	}
	if err != nil {
		return err
	}
	if s.streams == nil {
		s.streams = map[string]bool{}
	}
	if last.Position.Compare(s.head) < 0 || len(s.spans) >= maxSpans { // a backup was restored, or the log grows too fast
		s.head, s.spans = eventstore.Position{}, nil
	}
	if s.head == (eventstore.Position{}) {
		linked, isLinked := linkedByType(projections)
		if isLinked {
			s.head, s.spans = linked, []span{{stream: "$et-" + checkpoints.Type, from: eventstore.End}}
		}
	}
	log := span{stream: eventstore.AllStreams, from: eventstore.End, downTo: s.head}
	if !k.Client.Transport().Protocol().FillsFilteredPages { // over gRPC, the server would search until the page is full, however far that is
		log.filter = eventstore.EventTypePrefix(checkpoints.Type)
	}
	s.head, s.spans = last.Position, slices.Insert(s.spans, 0, log)
	return nil
}

// linkedByType returns the position up to which the streams that begin with $et- have links to the events of the log.
func linkedByType(projections []admin.Projection) (_ eventstore.Position, ok bool) {
	for i := range projections {
		if projections[i].Name == "$by_event_type" {
			from, _ := positionOf(projections[i].Position)
			return from.Position()
		}
	}
	return eventstore.Position{}, false
}

// readSpans reads a page of each span in turn, and returns those that are not finished in time.
func (k *check) readSpans(ctx context.Context, spans []span, until time.Time) ([]span, error) {
	for len(spans) > 0 && time.Now().Before(until) {
		isDone, err := k.readSpan(ctx, &spans[0], k.search.add)
		switch {
		case err != nil:
			return spans, err
		case isDone:
			spans = spans[1:]
		default:
			spans = append(spans[1:], spans[0])
		}
	}
	return spans, nil
}

// readSpan reads the next page of a span, and calls found with the streams in it.
func (k *check) readSpan(ctx context.Context, s *span, found func(stream string)) (isDone bool, err error) {
	opts, size := k.readOptions(eventstore.Backward()), cmp.Or(s.size, 256)
	if !s.filter.IsZero() {
		opts = append(opts, s.filter)
	}
	page, err := k.Client.ReadPage(ctx, s.stream, s.from, size, opts...)
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	for i := range page.Events {
		switch e := page.Events[i].Original(); {
		case strings.HasPrefix(s.stream, "$category-"):
			found(string(e.Data))
		case s.stream != eventstore.AllStreams:
			_, stream, _ := strings.Cut(string(e.Data), "@")
			found(stream)
		case !k.search.streams[e.Stream] && decode(e) != nil:
			found(e.Stream)
		}
	}
	s.from, s.size = page.Next, page.NextCount
	next, isPosition := page.Next.Position()
	return page.End || isPosition && next.Compare(s.downTo) < 0, nil
}

func (s *search) add(stream string) {
	switch {
	case s.streams[stream], stream == "":
	case len(s.streams) >= maxListeners:
		s.isFull = true
	default:
		s.streams[strings.Clone(stream)] = true
	}
}

// siblings returns the streams in the same categories as the checkpoints that were found, if the server's projections list them.
// That list has each stream once, however long ago it was written. A category of many streams is not one of checkpoints.
func (k *check) siblings(ctx context.Context) (streams []string) {
	const maxCategories, maxStreams = 5, 200
	categories := []string{"checkpoint", checkpoints.ReportCategory}
	for _, stream := range slices.Sorted(maps.Keys(k.search.streams)) {
		if category, _, ok := strings.Cut(stream, "-"); ok && len(categories) < maxCategories && !slices.Contains(categories, category) {
			categories = append(categories, category)
		}
	}
	for _, category := range categories {
		var list []string
		s := span{stream: "$category-" + category, from: eventstore.End, size: maxStreams}
		if isDone, _ := k.readSpan(ctx, &s, func(stream string) { list = append(list, stream) }); isDone { // there is a note already
			streams = append(streams, list...)
		}
	}
	return streams
}

// decode returns the record in an event, or nil if it is another event. Applications can have a type with the same name.
func decode(e *eventstore.Event) *checkpoints.Record {
	var r checkpoints.Record
	if e.Type != checkpoints.Type || json.Unmarshal(e.Data, &r) != nil {
		return nil
	}
	if r.Listener != nil && r.Listener.Stream == "" {
		r.Listener = nil
	}
	if r.Checkpoint == nil && r.TTL == 0 && r.Listener == nil && string(e.Data) != "{}" { // released before the first checkpoint
		return nil
	}
	return &r
}
