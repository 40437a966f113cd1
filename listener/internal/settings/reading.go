package settings

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/history"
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
