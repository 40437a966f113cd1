package settings

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// Index returns the index that the listener follows. Its name is empty if there is none.
func (s *Settings) Index() filters.Index { return filters.IndexOf(s.Stream, s.Filter) }

// Call returns Config.CallOptions as one option, which reads accept too.
func (s *Settings) Call() eventstore.CallOption { return eventstore.Options(s.CallOptions...) }

// ReadOptions returns the options for reading any stream in pages.
func (s *Settings) ReadOptions() []eventstore.ReadOption {
	opts := []eventstore.ReadOption{s.Call()}
	if s.PageSize > 0 {
		opts = append(opts, eventstore.PageSize(s.PageSize))
	}
	return opts
}

// PageOptions returns the options with which the server filters the followed stream, if it can.
func (s *Settings) PageOptions() []eventstore.ReadOption {
	if s.Stream == eventstore.AllStreams && s.Filter != nil {
		return append(s.ReadOptions(), *s.Filter)
	}
	return s.ReadOptions()
}

// EndOf returns the checkpoint after the last event that a stream has now, or Start.
func (s *Settings) EndOf(ctx context.Context, stream string) (eventstore.Checkpoint, error) {
	e, err := s.Client.LastEvent(ctx, stream, s.Call(), eventstore.RawLinks())
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound) {
		return eventstore.Start, nil
	}
	if err != nil {
		return eventstore.Start, err
	}
	return e.Checkpoint(), nil
}

// History returns the named stream in the form that package history needs to check a checkpoint against it.
func (s *Settings) History(stream string) history.Stream {
	return history.Stream{Client: s.Client, Name: stream, Options: s.CallOptions}
}

// EndsAtGaps reports whether the listener ends if the server removes events that its checkpoint has not passed.
func (s *Settings) EndsAtGaps() bool { return !s.AllowTruncated && s.Stream != eventstore.AllStreams }

// MayBeOvertaken reports whether such a removal is to be expected, which it is not in the server's own streams. After a
// restart, the listener cannot tell whether it had left the removed events out.
func (s *Settings) MayBeOvertaken() bool { return s.EndsAtGaps() && !strings.HasPrefix(s.Stream, "$") }

// PassAfter returns for how long the saved checkpoint may stay before events that the listener has left out.
func (s *Settings) PassAfter() time.Duration {
	if s.MayBeOvertaken() {
		return s.SaveAfter
	}

	// The listeners of an idle saga together save as often as one.
	return max(s.SaveAfter, timing.PassOthers*time.Duration(max(s.Role.Listeners, 1)))
}
