package atomicstore

import (
	"context"
	"errors"
	"log/slog"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/bookkeeping"
	"github.com/goeventstore/eventstore/internal/engine"
)

const snapshotType = "snapshot"

// snapshot is the data of an event in the stream with the snapshots of a scope.
type snapshot[S any] struct {
	// Event and ID are those of the last event that is in State. A snapshot without this event in the stream is not
	// used: the events were deleted, or an old backup was restored.
	Event int64     `json:"event"`
	ID    uuid.UUID `json:"id"`
	State S         `json:"state"`
}

func (s *scopes[E, S]) snapshotStream(scope string) string { return s.snapshots + "-" + scope }

func (s *scopes[E, S]) logger() *slog.Logger { return s.server.Client.Transport().Logger() }

// loadSnapshot returns the past in the last snapshot of a scope, or nil.
func (s *scopes[E, S]) loadSnapshot(ctx context.Context, scope string) (p *past[S], err error) {
	if s.snapshots == "" {
		return p, nil
	}
	stored, err := s.server.Client.ReadEvent(ctx, s.snapshotStream(scope), eventstore.End, s.server.Calls)
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound) {
		return p, nil
	}
	if err != nil {
		return nil, err
	}
	var last snapshot[S]
	if err := stored.Event.Decode(&last); err != nil || last.Event < 0 || last.ID == uuid.Nil {
		s.logger().WarnContext(ctx, "a snapshot cannot be decoded, all events of the scope are read", slog.String("scope", scope), slog.Any("err", err))
		return p, nil
	}
	return newPast(engine.Mark{Last: last.Event, ID: last.ID}, last.State), nil
}

// saveSnapshot stores a snapshot of a past if it is time. An error does not matter for the request.
func (s *scopes[E, S]) saveSnapshot(ctx context.Context, scope string, p *past[S]) {
	covered := p.covered.Load()
	// The snapshot counts also if it cannot be stored, so that not every request tries it.
	if s.snapshots == "" || p.ID == uuid.Nil || p.Last-covered < s.snapshotEvery || !p.covered.CompareAndSwap(covered, p.Last) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	stream, event := s.snapshotStream(scope), eventstore.JSONEvent(snapshotType, &snapshot[S]{p.Last, p.ID, p.state})
	if _, err := s.server.Client.AppendOne(ctx, stream, eventstore.Any, event, s.server.Calls); err != nil {
		s.logger().WarnContext(ctx, "cannot store a snapshot", slog.String("stream", stream), slog.Any("err", err))
		return
	}
	bookkeeping.Limit(ctx, s.server.Client, stream, 1, s.server.Calls)
}
