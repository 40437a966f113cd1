package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/tombstone"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

var errMayBeRepeat = errors.New("so Once cannot tell whether this call is a repeat: " +
	"remove the stream's limit if no scavenge has run since, or else pass the same ID to RequestID for this stream and do not replay its causes")

// search reads the request IDs of one stream.
type search struct {
	*Requests
	streams *Streams
	stream  string
	isOnce  bool // a deleted event or a tombstone gives ErrTruncated
}

// refusesGapOf reports whether an index lacks events that this search needs.
func (s search) refusesGapOf(in *index) bool { return s.isOnce && in.hasGap }

// update returns the index of the whole stream, and caches it. It continues known, which may be nil. After an error it
// caches what it has got, so that the next call goes on from there.
func (s search) update(ctx context.Context, known *index) (*index, error) {
	start := known
	mayContinue := known != nil && known.Last >= 0 && !s.refusesGapOf(known)
	if !mayContinue {
		start = newIndex(s.hash, 0)
	}

	in, err := s.readAhead(ctx, start)
	if err == nil {
		in, err = s.readRest(ctx, in)
	}
	if errors.Is(err, ErrOtherEvents) {
		start = newIndex(s.hash, 0)
		in, err = s.readRest(ctx, start)
	}

	switch {
	case err == nil:
		s.cache.Replace(s.stream, known, in)
		return in, nil
	case errors.Is(err, ErrTruncated):
		return nil, fmt.Errorf("%w, %w", err, errMayBeRepeat)
	case in.Last == start.Last:
		return nil, err
	}

	interrupted := *in
	interrupted.wasInterrupted = true
	s.cache.Replace(s.stream, known, &interrupted)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = fmt.Errorf("the search of the whole stream for the request's ID has only reached event %d, so this call has stored nothing: %w; "+
			"repeat it in this process, which goes on from there; if each command has a process of its own, "+
			"give it a longer deadline, send the commands to a process that keeps running, or use shorter streams", in.Last, err)
	}
	return nil, err
}

// readRest continues an index to the end of the stream. With an error, it returns the index as far as it has got.
func (s search) readRest(ctx context.Context, in *index) (*index, error) {
	connection := s.streams.Connection()
	span := Span{Until: End, Gaps: !s.isOnce}
	end, err := s.streams.Read(ctx, s.stream, in.Watermark, span, func(events []eventstore.ResolvedEvent) error {
		var f findings
		s.add(&f, events, connection)
		in = in.with(f)
		return nil
	})
	if err != nil {
		return in, err
	}
	return in.with(findings{end: end}), nil // end has the present connection, and comes after any deleted events
}

// These constants limit the pages of a long stream that are read at the same time. A server closes a connection on
// which more than 10 MiB wait to be sent.
const (
	pagesAtOnce = 16
	bytesAtOnce = 4 << 20
)

// readAhead continues an index of a long stream in few round trips. It stops before the last page, and at anything
// unusual, which it leaves to readRest. With an error, it returns the index as far as it has got.
func (s search) readAhead(ctx context.Context, in *index) (*index, error) {
	connection := s.streams.Connection()
	page, err := s.streams.firstPage(ctx, s.stream, in.Watermark, max(in.Last, 0), PageSize)
	if err != nil {
		return in, err
	}
	events := skipTo(page, in.Last+1).Events
	if page.End || len(events) == 0 || in.in(&page) != Confirmed {
		return in, nil // readRest gets the same page if it is the last
	}

	var first findings
	s.add(&first, events, connection)
	next := in.with(first)
	if s.refusesGapOf(next) {
		return in, nil
	}
	in = next

	atOnce := min(int64(bytesAtOnce/(averageSize(events)*PageSize)), pagesAtOnce)
	for atOnce > 1 && page.Last-in.Last > PageSize {
		pages, err := s.readPages(ctx, in.Last+1, min((page.Last-in.Last-1)/PageSize, atOnce), connection)
		for _, f := range pages {
			if f.count < PageSize || s.streams.Connection() != connection {
				return in, err
			}
			in = in.with(f)
		}
	}
	return in, nil
}

// readPages searches count pages at the same time, from the event number first on. A page comes back with fewer than
// PageSize events if it has a deleted event or a tombstone, or if a read has failed.
func (s search) readPages(ctx context.Context, first, count, connection int64) ([]findings, error) {
	pages := make([]findings, count)
	err := parallel.Range(withoutSharedPage(ctx), len(pages), len(pages), func(ctx context.Context, i int) error {
		from := first + int64(i)*PageSize
		span := Span{First: from, Until: from + PageSize - 1}
		_, err := s.streams.Read(ctx, s.stream, Watermark{Last: from - 1}, span, func(events []eventstore.ResolvedEvent) error {
			s.add(&pages[i], events, connection)
			return nil
		})
		if IsBadStart(err) {
			return nil
		}
		return err
	})

	if ctx.Err() != nil {
		err = pause.ContextError(ctx, nil)
	}
	return pages, err
}

// averageSize returns about how many bytes one of the events takes in a reply.
func averageSize(events []eventstore.ResolvedEvent) int {
	var all Entry
	for i := range events {
		all.Include(events[i].Original())
	}
	return all.bytes / len(events)
}

// add adds events to f, which were read on the given connection.
func (s search) add(f *findings, events []eventstore.ResolvedEvent, connection int64) {
	for i := range events {
		e := events[i].Original()
		f.end = Watermark{e.Number, e.ID, connection}
		f.count++
		if e.Type == tombstone.Type {
			f.hasTombstone = true
			f.requests = nil
			continue
		}

		id := s.idOf(e)
		switch n := len(f.requests); {
		case id == "":
		case n > 0 && f.requests[n-1].id == id && f.requests[n-1].Last == e.Number-1:
			f.requests[n-1].Last = e.Number
		default:
			f.requests = append(f.requests, request{id, Earlier{e.Number, e.Number}})
		}
	}
}

// match is an earlier request with the ID that a caller has looked for.
type match struct {
	Earlier
	// isCurrent means that a read has just shown the ID in the request's last event, and a stream that is as long as
	// the index says.
	isCurrent bool
}

// find returns the request that has an ID, or nil. If the stream has the ID twice, the later request counts.
//
// The index has only hashes, so find reads the last event of each candidate. Only if that event cannot be read anymore,
// the hash alone counts, because otherwise the request would be stored again.
func (s search) find(ctx context.Context, in *index, id string) (*match, error) {
	for _, e := range slices.Backward(in.candidates(id)) {
		last := Watermark{Last: e.Last}
		page, err := s.streams.firstPage(ctx, s.stream, last, e.Last, 1)
		switch {
		case errors.Is(err, eventstore.ErrStreamDeleted):
			return nil, err
		case err != nil:
			return nil, NoResult(s.stream, err)
		case !last.beginsPage(&page):
			return &match{Earlier: e}, nil
		case s.idOf(page.Events[0].Original()) == id:
			return &match{e, page.Last == in.Last && s.streams.Recall(in.Watermark) == Remembered}, nil
		}
	}
	return nil, nil //nolint:nilnil // the ID is new
}
