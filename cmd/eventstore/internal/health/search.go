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
	"github.com/goeventstore/eventstore/internal/app/private"
)

const (
	searchTimeout = 2 * time.Second // how long one check may spend searching for listeners
	maxListeners  = 1000
	maxSpans      = 16
)

// search finds the streams in which listeners store checkpoints. The server cannot list them, so we read the log
// backward and look for checkpoint events.
//
// The state outlives a check. If one check runs out of time, the next continues where it stopped, and also reads the
// new part of the log.
type search struct {
	streams map[string]bool
	head    eventstore.Position // the end of the log at the last check; zero before the first
	spans   []span              // the ranges that remain to be searched
	isFull  bool                // we found more than maxListeners streams, and ignored the rest
}

// span is a range of $all, or of a projection's stream, that we search backward for checkpoint events.
type span struct {
	stream string
	filter eventstore.Filter // used only for $all
	from   eventstore.Checkpoint
	downTo eventstore.Position // where to stop; used only for $all
	size   int                 // how many events to request in the next page; 0 means the default
}

// findListeners searches for streams that may contain listener checkpoints. If the search fails, ok is false, and
// streams has only what was found so far.
func (k *check) findListeners(ctx context.Context, projections []admin.Projection) (streams []string, ok bool) {
	s := &k.search
	until := time.Now().Add(searchTimeout)
	err := k.planSearch(ctx, projections)
	if err == nil {
		s.spans, err = k.readSpans(ctx, s.spans, until)
	}

	const advice = "name their checkpoint streams with \"eventstore status --listener\""
	switch {
	case errors.Is(err, eventstore.ErrAccessDenied):
		k.addNote("Could not search for listeners because this user is not allowed to read $all: %s.", advice)
	case err != nil:
		k.markUnchecked("Some listeners", err)
	case s.isFull:
		k.addNote("Only the first %d listeners found were checked: %s.", maxListeners, advice)
	case len(s.spans) > 0:
		k.addNote("The search for listeners did not reach the start of the log within %v, so listeners that stopped long ago may be missing: %s.",
			searchTimeout, advice)
		return slices.Concat(slices.Collect(maps.Keys(s.streams)), k.siblings(ctx)), true
	}
	return slices.Collect(maps.Keys(s.streams)), err == nil
}

// planSearch decides where in the log to look for checkpoint events. It adds what is new since its last call.
func (k *check) planSearch(ctx context.Context, projections []admin.Projection) error {
	s := &k.search
	last, err := k.Client.ReadEvent(ctx, eventstore.AllStreams, eventstore.End, k.readOptions()...)
	if errors.Is(err, eventstore.ErrEventNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if last.Position == s.head && s.streams != nil {
		return nil
	}

	if s.streams == nil {
		s.streams = map[string]bool{}
	}
	// Restart the search if the log has shrunk (a restored backup), or if too many unsearched ranges have piled up.
	if last.Position.Compare(s.head) < 0 || len(s.spans) >= maxSpans {
		s.head = eventstore.Position{}
		s.spans = nil
	}

	// Take a shortcut if a projection links events by type ($et-). Then scan only the log that it has not reached yet.
	if s.head == (eventstore.Position{}) {
		linked, isLinked := linkedByType(projections)
		if isLinked {
			s.head = linked
			s.spans = []span{{stream: "$et-" + checkpoints.Type, from: eventstore.End}}
		}
	}

	log := span{stream: eventstore.AllStreams, from: eventstore.End, downTo: s.head}
	// Filter on the server, except over gRPC. There, one read could scan the whole log and overrun our time limit.
	if !private.Session(k.Client).Protocol().FillsFilteredPages {
		log.filter = eventstore.EventTypePrefix(checkpoints.Type)
	}
	s.head = last.Position
	s.spans = slices.Insert(s.spans, 0, log)
	return nil
}

// linkedByType returns the log position up to which the server has linked events by type. The server's $by_event_type
// projection does this, by listing the events of each type T in a stream named $et-T.
func linkedByType(projections []admin.Projection) (_ eventstore.Position, ok bool) {
	for i := range projections {
		if projections[i].Name == "$by_event_type" {
			from, _ := positionOf(projections[i].Position)
			return from.Position()
		}
	}
	return eventstore.Position{}, false
}

// readSpans searches several ranges of events until the deadline, taking turns by page. It returns what is left.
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

// readSpan searches the next page of the range s for streams that may hold checkpoints, and passes each to found.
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

	s.from = page.Next
	s.size = page.NextCount
	next, isPosition := page.Next.Position()
	isPastLimit := isPosition && next.Compare(s.downTo) < 0
	return page.End || isPastLimit, nil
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

// siblings guesses at checkpoint streams that we had no time to find in the log. Such streams tend to share a category,
// as in "checkpoint-orders", so it lists the usual categories and a few of those found so far. This needs the server's
// $category- streams, which list even the oldest streams.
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
		// Skip a category with more than maxStreams streams: so many are probably application data, not checkpoints.
		// Ignore errors too, because we have already told the user that the search is incomplete.
		if isDone, _ := k.readSpan(ctx, &s, func(stream string) { list = append(list, stream) }); isDone {
			streams = append(streams, list...)
		}
	}
	return streams
}

// decode parses an event as a listener's checkpoint record, and returns nil if it is not one. The event type alone is
// not enough, because an application can use the same type name.
func decode(e *eventstore.Event) *checkpoints.Record {
	var r checkpoints.Record
	if e.Type != checkpoints.Type || json.Unmarshal(e.Data, &r) != nil {
		return nil
	}

	if r.Listener != nil && r.Listener.Stream == "" {
		r.Listener = nil
	}
	// Reject JSON with none of our fields, except "{}". We write that when releasing a lease with no checkpoint yet.
	if r.Checkpoint == nil && r.TTL == 0 && r.Listener == nil && string(e.Data) != "{}" {
		return nil
	}
	return &r
}
