package page

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

const (
	pageEvents    = 50       // in one reply
	maxCorrelated = 100      // in one reply, on each side of the event
	maxSearched   = 10_000   // events that one request reads
	maxReadBytes  = 64 << 20 // a scan reads no further page after so many bytes
	maxPages      = 32       // that one scan reads. Pages of expired events are empty
)

// scan reads a bounded part of a stream.
type scan struct {
	stream   string
	index    string                // if it is not empty, the scan reads this index of $all
	next     eventstore.Checkpoint // where run begins. Afterwards, where a further scan continues
	backward bool
	limit    int // of events

	count int  // events that were read
	end   bool // there are no further events in this direction
}

// run calls visit for each event, until it returns false or a limit is reached. The first page is small, because the
// size of the events is not known yet. Links are followed, except in $all, which has their targets too.
func (s *scan) run(ctx context.Context, q *request, visit func(eventstore.ResolvedEvent) bool) error {
	opts := q.readOptions(s.stream)
	if s.backward {
		opts = append(opts, eventstore.Backward())
	}
	if s.index != "" {
		opts = append(opts, eventstore.StreamPrefix(s.index))
	}
	size, total := 4, 0
	for pages := 0; !s.end && s.count < s.limit && total < maxReadBytes && pages < maxPages; pages++ {
		page, err := q.client.ReadPage(ctx, s.stream, s.next, min(size, s.limit-s.count), opts...)
		if err != nil {
			return err
		}
		read := 1
		for i, r := range page.Events {
			e := eventOf(r)
			read += len(e.Stream) + len(e.Type) + len(e.Data) + len(e.Metadata)
			s.count++
			if !visit(r) {
				s.next, s.end = r.Checkpoint(), page.End && i == len(page.Events)-1
				return nil
			}
		}
		s.next, s.end, total = page.Next, page.End, total+read
		size = page.NextCount
	}
	return nil
}

func (q *request) readOptions(stream string) []eventstore.ReadOption {
	if stream == eventstore.AllStreams {
		return []eventstore.ReadOption{q.option(), eventstore.RawLinks()}
	}
	return []eventstore.ReadOption{q.option()}
}

func checkpoint(text string) (c eventstore.Checkpoint, err error) {
	err = c.UnmarshalText([]byte(text))
	return c, err
}

// shownStream is a stream with its last event.
type shownStream struct {
	place
	Type    string    `json:"type"`
	Created time.Time `json:"created,omitzero"`
}

func showStream(last *eventstore.Event) shownStream {
	return shownStream{placeOf(last), cut(last.Type, 100), last.Created}
}

// streams returns the streams of the last events. The stream with the newest event is first.
func streams(ctx context.Context, q *request) (any, error) {
	found, seen := []shownStream{}, make(map[string]bool)
	s := scan{stream: eventstore.AllStreams, next: eventstore.End, backward: true, limit: maxSearched}
	err := s.run(ctx, q, func(r eventstore.ResolvedEvent) bool {
		e := r.Original()
		if last := placeOf(e); !seen[last.Stream] {
			seen[last.Stream] = true
			found = append(found, showStream(e))
		}
		return true
	})
	return map[string]any{"streams": found, "searched": s.count}, err
}

// eventList is the reply of events. Next and Head are checkpoints.
type eventList struct {
	Events   []shownEvent `json:"events"` // in the order of the read
	Next     string       `json:"next"`   // where the next page in this direction begins
	Head     string       `json:"head"`   // of a backward read: where the events begin that are newer than all it has read
	End      bool         `json:"end"`
	Searched int          `json:"searched"`
	Reached  time.Time    `json:"reached,omitzero"` // when the last event that was searched was created
}

// events returns a page of a stream. In $all it leaves out the events that the filters do not select. The name of an
// index can be the stream, or the prefix in $all.
func events(ctx context.Context, q *request) (any, error) {
	s := scan{stream: q.form.Get("stream"), backward: !q.form.Has("forward"), limit: pageEvents}
	var err error
	if s.next, err = checkpoint(cmp.Or(q.form.Get("from"), "end")); err != nil {
		return nil, err
	}
	selects := func(*eventstore.Event) bool { return true }
	prefix, typ, id := q.form.Get("prefix"), q.form.Get("type"), q.form.Get("correlation")
	switch {
	case index.IsName(s.stream):
		s.stream, s.index, prefix = eventstore.AllStreams, s.stream, ""
	case s.stream == eventstore.AllStreams && index.IsName(prefix):
		s.index, prefix = prefix, ""
	}
	if s.stream == eventstore.AllStreams {
		filter := allFilter{prefix: prefix, typ: typ, correlation: id, isIndex: s.index != ""}
		filter.withSystem = q.form.Has("system") || isSystem(prefix) || isSystem(typ)
		s.limit = maxSearched
		selects = filter.selects
	}
	list := eventList{Events: []shownEvent{}, Head: eventstore.Start.String()}
	err = s.run(ctx, q, func(r eventstore.ResolvedEvent) bool {
		if s.count == 1 {
			list.Head = r.Checkpoint().String()
		}
		if list.Reached = r.Original().Created; selects(r.Original()) {
			list.Events = append(list.Events, show(r))
		}
		return len(list.Events) < pageEvents
	})
	list.Next, list.End, list.Searched = s.next.String(), s.end, s.count
	return list, err
}

// allFilter selects the events of a list of $all.
type allFilter struct {
	prefix, typ string // prefixes of the stream and of the type
	correlation string
	isIndex     bool
	withSystem  bool // also system events and the library's records
}

func (f allFilter) selects(e *eventstore.Event) bool {
	switch {
	case !strings.HasPrefix(e.Stream, f.prefix), !strings.HasPrefix(e.Type, f.typ):
		return false
	case f.correlation != "" && correlationOf(e) != f.correlation:
		return false
	case f.withSystem:
		return true
	case isSystem(e.Stream), isSystem(e.Type):
		return false
	}
	return f.asksFor(e) || !isLibraryRecord(e)
}

// asksFor reports whether the filter names the type, the category, an index or the correlation ID of a matching event.
func (f allFilter) asksFor(e *eventstore.Event) bool {
	category, _, _ := strings.Cut(e.Stream, "-")
	namesCategory := f.prefix != "" && strings.HasPrefix(f.prefix, category)
	return namesCategory || f.typ == e.Type || f.isIndex || f.correlation != ""
}

func isSystem(name string) bool { return strings.HasPrefix(name, "$") }

// readEvent reads the event that the parameters stream and at name.
func (q *request) readEvent(ctx context.Context) (eventstore.ResolvedEvent, error) {
	at, err := checkpoint("at " + q.form.Get("at"))
	if err != nil {
		return eventstore.ResolvedEvent{}, err
	}
	stream := q.form.Get("stream")
	return q.client.ReadEvent(ctx, stream, at, q.readOptions(stream)...)
}

func event(ctx context.Context, q *request) (any, error) {
	r, err := q.readEvent(ctx)
	if err != nil {
		return nil, err
	}
	return show(r), nil
}

// download returns the whole data or metadata of an event.
func download(ctx context.Context, q *request) (any, error) {
	r, err := q.readEvent(ctx)
	switch {
	case err != nil:
		return nil, err
	case q.form.Get("part") == "metadata":
		return eventOf(r).Metadata, nil
	}
	return eventOf(r).Data, nil
}

// position searches $all backward for an event, because most servers do not report the positions of the events of a
// stream. The reply has the position, or where the next request continues.
func position(ctx context.Context, q *request) (any, error) {
	stream := q.form.Get("stream")
	number, err := strconv.ParseInt(q.form.Get("at"), 10, 64)
	from, fromErr := checkpoint(cmp.Or(q.form.Get("from"), "end"))
	if err = errors.Join(err, fromErr); err != nil {
		return nil, err
	}
	found := ""
	s := scan{stream: eventstore.AllStreams, next: from, backward: true, limit: maxSearched}
	err = s.run(ctx, q, func(r eventstore.ResolvedEvent) bool {
		if e := r.Original(); e.Stream == stream && e.Number == number {
			found = r.Position.String()
		}
		return found == ""
	})
	if err == nil && found == "" && s.end {
		err = fmt.Errorf("search %d@%s in $all: %w", number, stream, eventstore.ErrEventNotFound)
	}
	return map[string]any{"position": found, "next": s.next.String(), "searched": s.count}, err
}

// correlation returns the events with a correlation id on both sides of an event, the oldest first.
func correlation(ctx context.Context, q *request) (any, error) {
	id := q.form.Get("id")
	if id == "" {
		return nil, errors.New("the correlation ID is empty")
	}
	found, searched, complete := []shownEvent{}, 0, true
	for _, side := range []string{"after ", "at "} {
		from, err := checkpoint(side + q.form.Get("at"))
		if err != nil {
			return nil, err
		}
		s := scan{stream: q.form.Get("stream"), next: from, backward: side == "after ", limit: maxSearched / 2}
		most := len(found) + maxCorrelated
		err = s.run(ctx, q, func(r eventstore.ResolvedEvent) bool {
			if e := eventOf(r); !isSystem(e.Type) && correlationOf(e) == id { // projections copy the id into their own events
				found = append(found, show(r))
			}
			return len(found) < most
		})
		if err != nil {
			return nil, err
		}
		if s.backward {
			slices.Reverse(found)
		}
		searched, complete = searched+s.count, complete && s.end
	}
	return map[string]any{"events": found, "searched": searched, "complete": complete}, nil
}
