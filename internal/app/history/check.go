package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Verdict is the result of comparing a mark with the server.
type Verdict int

// The verdicts.
const (
	Unknown   Verdict = iota // the mark was not compared, or the read has failed
	Same                     // the record of the mark
	Gone                     // no record: it was truncated, has expired, or was deleted or scavenged. Also for the zero Mark
	Unreached                // the stream ends before the mark. The node may be a follower that lags, so ask again later
	Changed                  // another record, or the middle of one
)

// Holds reports whether a reader may continue after the mark.
func (v Verdict) Holds() bool { return v == Same || v == Gone }

// In compares the mark with a page that was read forward from Mark.At.
func (m *Mark) In(page *eventstore.Page) Verdict {
	number, isNumber := m.At.Number()
	switch {
	case isNumber && page.Last < number, !isNumber && len(page.Events) == 0:
		return Unreached
	case len(page.Events) == 0:
		return Gone
	}
	switch found := After(&page.Events[0]).Mark; {
	case m.IsZero() || found.At != m.At:
		return Gone
	case m.Target != uuid.Nil && found.Target != uuid.Nil:
		if found.Target == m.Target {
			return Same
		}
	case found.ID == m.ID:
		return Same
	}
	return Changed
}

// Stream is a stream of a server, or $all. It is always read without the filter of the reader, because a filter can select
// an index that lags behind the log.
type Stream struct {
	Client  *eventstore.Client
	Name    string
	Options []eventstore.CallOption
}

func (s Stream) isAll() bool { return s.Name == eventstore.AllStreams }

func (s Stream) options(more ...eventstore.ReadOption) []eventstore.ReadOption {
	return append(more, eventstore.Options(s.Options...))
}

// Check compares a mark with the server. That takes one request if the record is there, and none for the zero Mark. With
// Changed, the error matches eventstore.ErrHistoryChanged. With any other error the verdict is Unknown.
func (s Stream) Check(ctx context.Context, m Mark) (Verdict, error) {
	if m.IsZero() {
		return Gone, nil
	}
	if m.IsLarge {
		done, err := inTurn(ctx, s.Client)
		if err != nil {
			return Unknown, err
		}
		defer done()
	}
	opts := s.options()
	if m.Target == uuid.Nil {
		opts = s.options(eventstore.RawLinks())
	}
	page, err := s.read(bookkeeping.Mark(ctx), m.At, opts)
	switch {
	case errors.Is(err, eventstore.ErrHistoryChanged):
		return Changed, err
	case errors.Is(err, eventstore.ErrStreamDeleted):
		return Gone, nil
	case err != nil:
		return Unknown, err
	}
	v := m.In(&page)
	if v == Changed {
		found := After(&page.Events[0]).Mark
		err = fmt.Errorf("%w: the event %v of %q had the id %v, but now has %v",
			eventstore.ErrHistoryChanged, m.At, s.Name, cmp.Or(m.Target, m.ID), cmp.Or(found.Target, found.ID))
	}
	return v, err
}

// read returns a page with the record at a checkpoint, if there is one.
func (s Stream) read(ctx context.Context, at eventstore.Checkpoint, opts []eventstore.ReadOption) (eventstore.Page, error) {
	if s.isAll() {
		return s.readAll(ctx, at, opts)
	}
	e, err := s.Client.ReadEvent(ctx, s.Name, at, opts...) // over gRPC, a page needs more calls
	if err == nil {
		return eventstore.Page{Events: []eventstore.ResolvedEvent{e}, Last: e.Original().Number}, nil
	}
	if !errors.Is(err, eventstore.ErrEventNotFound) && !errors.Is(err, eventstore.ErrStreamNotFound) {
		return eventstore.Page{}, err
	}
	page, err := s.Client.ReadPage(ctx, s.Name, at, 1, opts...)
	if errors.Is(err, eventstore.ErrStreamNotFound) { // Last is valid all the same
		err = nil
	}
	return page, err
}

// CheckPosition explains a failed read of $all. It returns eventstore.ErrHistoryChanged if no record begins at the
// checkpoint, and otherwise nil.
func (s Stream) CheckPosition(ctx context.Context, from eventstore.Checkpoint) error {
	if p, ok := from.Position(); ok {
		_, err := s.readAll(bookkeeping.Mark(ctx), eventstore.AtPosition(p), s.options(eventstore.RawLinks()))
		if errors.Is(err, eventstore.ErrHistoryChanged) {
			return err
		}
	}
	return nil
}

// Most servers report a position in the middle of a record in the same way as a temporary failure, and with texts that
// differ between versions. So a position is invalid if it is refused so many times while both ends of the log can be
// read. The start counts because a server may keep its old records in an archive.
const (
	refusals     = 5
	refusalPause = 150 * time.Millisecond
)

// readAll reads the first record of $all at or after a checkpoint. If the position is invalid, the error matches
// eventstore.ErrHistoryChanged.
func (s Stream) readAll(ctx context.Context, at eventstore.Checkpoint, opts []eventstore.ReadOption) (eventstore.Page, error) {
	for attempt := 1; ; attempt++ {
		page, refusal := s.Client.ReadPage(ctx, s.Name, at, 1, opts...)
		var reply *eventstore.ServerError
		if !errors.As(refusal, &reply) {
			return page, refusal
		}
		last, err := s.Client.ReadEvent(ctx, s.Name, eventstore.End, opts...)
		if err != nil {
			return page, refusal
		}
		if ordering.Before(last.Checkpoint(), at) {
			return eventstore.Page{}, nil
		}
		if _, err := s.Client.ReadPage(ctx, s.Name, eventstore.Start, 1, opts...); err != nil {
			return page, refusal
		}
		if attempt == refusals { // without %w, because readers retry a ServerError
			return page, fmt.Errorf("%w: no record of %s begins %v; the server says: %s", eventstore.ErrHistoryChanged, s.Name, at, reply.Message)
		}
		if err := pause.For(ctx, refusalPause); err != nil {
			return page, err
		}
	}
}

// markBefore reads the last record before a checkpoint. The mark is zero if there is none.
func (s Stream) markBefore(ctx context.Context, at eventstore.Checkpoint) (Mark, error) {
	opts := s.options(eventstore.Backward(), eventstore.Limit(1))
	number, isNumber := at.Number()
	switch p, isPosition := at.Position(); {
	case isPosition && at.Exclusive():
		at = eventstore.AtPosition(p)
	case isPosition: // the Next of a page. A backward read from its prepare position would leave out the last record
		at = eventstore.AfterPosition(eventstore.Position{Commit: p.Commit, Prepare: p.Commit})
	case isNumber && at.Exclusive():
		at = eventstore.At(number)
	default:
		return Mark{}, nil
	}
	done, err := inTurn(ctx, s.Client) // the record may be large
	if err != nil {
		return Mark{}, err
	}
	defer done()
	for e, err := range s.Client.ReadStream(bookkeeping.Mark(ctx), s.Name, at, opts...) {
		if err == nil {
			return After(&e).Mark, nil
		}
		if !errors.Is(err, eventstore.ErrStreamNotFound) {
			return Mark{}, err
		}
	}
	return Mark{}, nil
}
