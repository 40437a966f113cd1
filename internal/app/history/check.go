package history

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/client/mark"
)

// Verdict is the result of comparing a mark with the server.
type Verdict = mark.Verdict

// The verdicts, which package mark describes.
const (
	Unknown   = mark.Unknown
	Same      = mark.Same
	Gone      = mark.Gone
	Unreached = mark.Unreached
	Changed   = mark.Changed
)

// Checker is the client's check of a history.
type Checker = mark.Checker[eventstore.Checkpoint]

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
	return s.checker().Check(bookkeeping.Mark(ctx), m)
}

func (s Stream) checker() Checker { return s.Client.Pager(s.Name, 0, s.options()...).(Checker) }

// CheckPosition returns eventstore.ErrHistoryChanged if no record of $all begins at a checkpoint, and otherwise nil. Unlike
// reads, all checks of one position share the server's refusals.
func (s Stream) CheckPosition(ctx context.Context, from eventstore.Checkpoint) error {
	if p, ok := from.Position(); ok {
		verdict, err := s.checker().Check(bookkeeping.Mark(ctx), Mark{At: eventstore.AtPosition(p)})
		if verdict == Changed {
			return err
		}
	}
	return nil
}

// markBefore reads the last record before a checkpoint. The mark is zero if there is none.
func (s Stream) markBefore(ctx context.Context, at eventstore.Checkpoint) (Mark, error) {
	opts := s.options(eventstore.Backward(), eventstore.Limit(1))
	if s.isAll() { // the record may be a link whose target the user may not read
		opts = append(opts, eventstore.RawLinks())
	}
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
	done, err := s.Client.Transport().EnterLargeRead(ctx) // the record may be large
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
