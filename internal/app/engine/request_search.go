package engine

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/base/tombstone"
)

var errMayBeRepeat = errors.New("so Once cannot tell whether this call is a repeat: " +
	"remove the stream's limit if no scavenge has run since, or else pass the same ID to RequestID for this stream and do not replay its causes")

// read returns the index of a whole stream, and caches it. It continues known, which may be nil. After an error it caches
// what it has got, so that the next call goes on there. With isOnce, a deleted event gives ErrTruncated.
func (r *Requests) read(ctx context.Context, streams *Streams, stream string, known *index, isOnce bool) (*index, error) {
	in := known
	if in == nil || in.Last < 0 || isOnce && in.hasGap() {
		in = newIndex(Watermark{Last: -1})
	}
	if ctx.Value(sharedPageKey{streams, stream}) == nil { // so that a short stream takes one request
		ctx = context.WithValue(ctx, sharedPageKey{streams, stream}, new(sharedPage))
	}

	in, err := r.readAhead(ctx, streams, stream, in, !isOnce)
	if err == nil {
		rest := search{Span: Span{Until: End, Gaps: !isOnce}}
		err = rest.run(ctx, r.key, streams, stream, in.Watermark)
		in = in.after(rest.end, rest.count, rest.found)
	}
	switch {
	case errors.Is(err, ErrOtherEvents):
		return r.read(ctx, streams, stream, nil, isOnce)
	case errors.Is(err, ErrTruncated):
		return nil, fmt.Errorf("%w, %w", err, errMayBeRepeat)
	case err != nil:
		in = in.after(in.Watermark, 0, nil)
		in.wasInterrupted = true
	}

	if err == nil || in.Last >= 0 {
		r.cache.Replace(stream, r.cache.Get(stream), in)
	}
	return in, err
}

// pagesAtOnce is how many pages of a long stream are read at the same time.
const pagesAtOnce = 16

// readAhead only saves round trips. It stops at anything unusual, and leaves that to the read that continues its result.
func (r *Requests) readAhead(ctx context.Context, streams *Streams, stream string, in *index, allowsGaps bool) (*index, error) {
	connection := streams.Connection()
	page, err := streams.firstPage(ctx, stream, in.Watermark, max(in.Last, 0), PageSize)
	if err != nil || page.End || len(page.Events) == 0 || in.in(&page) != Confirmed {
		return in, err
	}
	var first search
	first.add(r.key, skipTo(page, in.Last+1).Events)
	last := page.Events[len(page.Events)-1].Original()
	if last.Number-in.Last > first.count && !allowsGaps {
		return in, nil
	}
	in = in.after(Watermark{last.Number, last.ID, connection}, first.count, first.found)

	ctx = context.WithValue(ctx, sharedPageKey{streams, stream}, nil) // a shared page is for one goroutine
	for next := in.Last + 1; next+PageSize <= page.Last; {
		var pages []*search
		for ; len(pages) < pagesAtOnce && next+PageSize <= page.Last; next += PageSize {
			pages = append(pages, &search{Span: Span{First: next, Until: next + PageSize - 1}})
		}
		_ = parallel.Each(ctx, len(pages), pages, func(ctx context.Context, s *search) error {
			return s.run(ctx, r.key, streams, stream, Watermark{Last: s.First - 1})
		})

		for _, s := range pages {
			if s.count < PageSize || streams.Connection() != connection {
				return in, nil
			}
			in = in.after(s.end, s.count, s.found)
		}
	}
	return in, nil
}

// search finds the request IDs of a part of a stream.
type search struct {
	Span
	found []request // each event is one
	count int64     // of all events that were read
	end   Watermark
}

func (s *search) run(ctx context.Context, key string, streams *Streams, stream string, at Watermark) (err error) {
	s.end, err = streams.Read(ctx, stream, at, s.Span, func(events []eventstore.ResolvedEvent) error {
		s.add(key, events)
		return nil
	})
	return err
}

func (s *search) add(key string, events []eventstore.ResolvedEvent) {
	for i := range events {
		e := events[i].Original()
		if e.Type == tombstone.Type {
			s.found = []request{burial}
		} else if id, hasID := idOf(e, key); hasID {
			s.found = append(s.found, request{id, Earlier{e.Number, e.Number}})
		}
	}
	s.count += int64(len(events))
}

func idOf(e *eventstore.Event, key string) (id string, hasID bool) {
	if !bytes.Contains(e.Metadata, []byte(key)) {
		return "", false
	}

	var metadata map[string]json.RawMessage
	hasID = json.Unmarshal(e.Metadata, &metadata) == nil && json.Unmarshal(metadata[key], &id) == nil
	return id, hasID
}
