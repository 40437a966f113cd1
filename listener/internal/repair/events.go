package repair

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// These limits bound the size of one stream, because a rebuild keeps all its events in memory.
const (
	maxEvents = 100_000
	maxBytes  = 64 << 20
)

// streamEvents holds the first events of a stream, without a gap, so the index of each event is its number.
type streamEvents struct {
	cfg    *settings.Settings
	stream string
	events []eventstore.ResolvedEvent
	bytes  int
}

func (s *streamEvents) count() int64 { return int64(len(s.events)) }

func (s *streamEvents) readAll(ctx context.Context) error {
	err := s.read(ctx, math.MaxInt64)
	if err != nil {
		return err
	}
	if s.count() == 0 {
		return lostEventError(0)
	}
	return nil
}

// first returns the first n events of the stream. If some were written after readAll, it reads them now.
func (s *streamEvents) first(ctx context.Context, n int64) ([]eventstore.ResolvedEvent, error) {
	if n > s.count() {
		err := s.read(ctx, n-s.count())
		if err != nil {
			return nil, err
		}
	}
	if n > s.count() {
		return nil, lostEventError(s.count())
	}
	return s.events[:n], nil
}

// read fetches the stream's next events into s.events, up to the given limit. It refuses a stream that is missing,
// unreadable or too large, or that has lost events.
func (s *streamEvents) read(ctx context.Context, limit int64) error {
	opts := append(s.cfg.ReadOptions(), eventstore.RawLinks(), eventstore.Limit(limit))
	for e, err := range s.cfg.Client.ReadStream(ctx, s.stream, eventstore.At(s.count()), opts...) {
		switch {
		case errkind.IsMissing(err):
			return rejection{fmt.Errorf("%w; without its events, nothing says which rows it should have", err)}
		case errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrArgument):
			// ErrArgument means that the name of the stream is invalid.
			return rejection{err}
		case err != nil:
			return err
		case e.Original().Number != s.count():
			return lostEventError(s.count())
		}

		e.All = true // make the event look as if it came from the global log, as the handler expects
		s.events = append(s.events, e)
		s.bytes += eventinfo.Size(&e)
		if len(s.events) > maxEvents || s.bytes > maxBytes {
			return rejection{fmt.Errorf("it has more than %d events or %d MiB; rebuild the read model instead",
				maxEvents, maxBytes>>20)}
		}
	}
	return nil
}

func lostEventError(number int64) error {
	return rejection{fmt.Errorf("%w: the stream has lost its event %d, so the rebuilt rows would lack that",
		eventstore.ErrEventNotFound, number)}
}
