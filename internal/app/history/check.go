package history

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/fingerprint"
)

// CheckResult is the result of comparing an event's fingerprint with what the server has now.
type CheckResult = fingerprint.CheckResult

// The results of a check, which package fingerprint describes.
const (
	Unknown   = fingerprint.Unknown
	Same      = fingerprint.Same
	Gone      = fingerprint.Gone
	Unreached = fingerprint.Unreached
	Changed   = fingerprint.Changed
)

// Stream is a stream of a server, or $all. It is always read without the reader's filter, because a filter can select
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

// Check compares a fingerprint with the server. That takes one request if the record is there, and none for a zero
// fingerprint. With Changed, the error matches eventstore.ErrHistoryChanged. With other errors the result is Unknown.
func (s Stream) Check(ctx context.Context, m Fingerprint) (CheckResult, error) {
	if m.IsZero() {
		return Gone, nil
	}
	return s.checker().Check(bookkeeping.Mark(ctx), m)
}

func (s Stream) checker() private.Pager { return private.NewPager(s.Client, s.Name, 0, s.options()...) }

// CheckPosition returns eventstore.ErrHistoryChanged if no record of $all starts at a checkpoint, and otherwise nil. If
// the server rejects the position, all checks of that position share the rejection, which reads do not.
func (s Stream) CheckPosition(ctx context.Context, from eventstore.Checkpoint) error {
	if p, ok := from.Position(); ok {
		result, err := s.checker().Check(bookkeeping.Mark(ctx), Fingerprint{At: eventstore.AtPosition(p)})
		if result == Changed {
			return err
		}
	}
	return nil
}

// fingerprintBefore returns the fingerprint of the last record before a checkpoint, or zero if there is no such record.
func (s Stream) fingerprintBefore(ctx context.Context, at eventstore.Checkpoint) (Fingerprint, error) {
	opts := s.options(eventstore.Backward(), eventstore.Limit(1))
	if s.isAll() { // do not follow links, which can fail if the user has no access to the linked stream
		opts = append(opts, eventstore.RawLinks())
	}

	number, isNumber := at.Number()
	p, isPosition := at.Position()
	switch {
	case isPosition && at.Exclusive():
		at = eventstore.AtPosition(p)
	// Start the backward read just after the record at offset p.Commit. Ignore p.Prepare, the position's second offset:
	// the server may have left it unset, and the read would then skip that record.
	case isPosition:
		at = eventstore.AfterPosition(eventstore.Position{Commit: p.Commit, Prepare: p.Commit})
	case isNumber && at.Exclusive():
		at = eventstore.At(number)
	default:
		return Fingerprint{}, nil
	}

	done, err := private.Session(s.Client).EnterLargeRead(ctx) // the record may be large
	if err != nil {
		return Fingerprint{}, err
	}
	defer done()

	for e, err := range s.Client.ReadStream(bookkeeping.Mark(ctx), s.Name, at, opts...) {
		if err == nil {
			return After(&e).Fingerprint, nil
		}
		if !errors.Is(err, eventstore.ErrStreamNotFound) {
			return Fingerprint{}, err
		}
	}
	return Fingerprint{}, nil
}
