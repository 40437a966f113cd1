package atomicstore

import (
	"context"
	"errors"
	"log/slog"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/bookkeeping"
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

func (e *engine[E, S]) snapshotStream(scope string) string { return e.snapshots + "-" + scope }

// firstPast returns what is known of a scope before its events are read: the last snapshot, or nothing.
func (e *engine[E, S]) firstPast(ctx context.Context, scope string) (past[S], error) {
	nothing := past[S]{loaded: true, last: eventstore.NoStream, covered: -1}
	if e.snapshots == "" {
		return nothing, nil
	}
	stored, err := e.client.ReadEvent(ctx, e.snapshotStream(scope), eventstore.End, e.calls)
	if isMissing(err) {
		return nothing, nil
	}
	if err != nil {
		return nothing, err
	}
	var s snapshot[S]
	if err := stored.Event.Decode(&s); err != nil || s.Event < 0 {
		e.logger().WarnContext(ctx, "a snapshot cannot be decoded, all events of the scope are read", slog.String("scope", scope), slog.Any("err", err))
		return nothing, nil
	}
	last, err := e.client.ReadEvent(ctx, e.stream(scope), eventstore.At(s.Event), e.calls)
	if isMissing(err) || err == nil && last.Original().ID != s.ID {
		return nothing, nil
	}
	// Some events before the snapshot are read too, to recognize repeated requests.
	first := max(0, s.Event+1-int64(e.kept))
	return past[S]{loaded: true, state: s.State, last: eventstore.ExpectedVersion(first - 1), covered: s.Event}, err
}

func isMissing(err error) bool {
	return errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound)
}

// dueSnapshot returns a snapshot if it is time to store one. Then the request that has the turn must store it after the
// turn.
func (e *engine[E, S]) dueSnapshot(t *turn[S]) (s snapshot[S], due bool) {
	if e.snapshots == "" || !t.held || len(t.scope.past.recent) == 0 {
		return s, false
	}
	p := t.scope.past
	last := p.recent[len(p.recent)-1]
	if last.number-p.covered < e.snapshotEvery {
		return s, false
	}
	p.covered = last.number // also if it cannot be stored, so that not every request tries it
	t.keep(p)
	return snapshot[S]{Event: last.number, ID: last.id, State: p.state}, true
}

// saveSnapshot stores a snapshot. An error does not matter for the request.
func (e *engine[E, S]) saveSnapshot(ctx context.Context, scope string, s snapshot[S]) {
	ctx, cancel := context.WithTimeout(ctx, e.cfg.Timeout)
	defer cancel()
	stream := e.snapshotStream(scope)
	if _, err := e.client.AppendOne(ctx, stream, eventstore.Any, eventstore.JSONEvent(snapshotType, &s), e.calls); err != nil {
		e.logger().WarnContext(ctx, "cannot store a snapshot", slog.String("stream", stream), slog.Any("err", err))
		return
	}
	bookkeeping.Limit(ctx, e.client, stream, 1, e.calls)
}
