package listener

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// checkNotGivenUp returns ErrGivenUp if the listener has given up on the event since it was written, or on an earlier one
// of its stream, which may be a part of the same write. It returns ErrUnconfirmed if the record of that may be lost.
// isHandled says that the listener remembers that it has handled the event.
func (l *Listener) checkNotGivenUp(ctx context.Context, w *waiter, isHandled bool) error {
	stream := l.cfg.failureStream()
	if stream == "" {
		return nil
	}
	var kept keptRecords
	for from := eventstore.End; ; {
		page, err := l.client.ReadPage(ctx, stream, from, firstSearch, eventstore.Options(l.cfg.CallOptions...), eventstore.Backward())
		if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
			return err
		}
		if from.IsEnd() {
			kept.first = page.Last + 1
		}
		for i := range page.Events {
			e := &page.Events[i]
			if e.Original().Created.Before(w.created) {
				return nil
			}
			if err := l.checkRecord(ctx, w, e); err != nil {
				return err
			}
			kept.first, kept.count = e.Original().Number, kept.count+1
		}
		if from = page.Next; page.End || err != nil {
			return l.checkNoRecordLost(ctx, w, kept, isHandled)
		}
	}
}

// checkRecord returns ErrGivenUp if e is the record of a failure that concerns the waiter, and was not replayed.
func (l *Listener) checkRecord(ctx context.Context, w *waiter, e *eventstore.ResolvedEvent) error {
	f, ok := parseFailure(*e)
	if !ok || f.Listener != l.cfg.Name {
		return nil
	}
	failed := targetOf(e)
	if f.Stream == w.event.stream { // the written event can be a link itself
		failed = eventName{f.Stream, f.Number}
	}
	// Without the time of the write, an earlier event may belong to any earlier write.
	if failed.stream != w.event.stream || failed.number > w.event.number || failed.number < w.event.number && w.created.IsZero() {
		return nil
	}
	if replayed, err := l.loadReplayed(ctx); err != nil || ordering.After(replayed, placeOf(e)) {
		return err // ReplayFailed cannot always remove the records that it has passed
	}
	return fmt.Errorf("%w: %d@%s is recorded in %q; fix the cause and call ReplayFailed: %s",
		ErrGivenUp, failed.number, failed.stream, l.cfg.failureStream(), f.Error)
}

// loadReplayed returns the checkpoint of ReplayFailed, or Start.
func (l *Listener) loadReplayed(ctx context.Context) (eventstore.Checkpoint, error) {
	at, err := l.cfg.Store.Load(ctx, l.cfg.replayName())
	switch {
	case errors.Is(err, ErrNoCheckpoint):
		return eventstore.Start, nil
	case err != nil:
		return eventstore.Start, fmt.Errorf("load the checkpoint of ReplayFailed: %w", err)
	}
	return at, nil
}

// keptRecords is what is left of a stream with failures.
type keptRecords struct {
	first int64 // the number of the oldest record, or of the next one if there is none
	count int64
}

// checkNoRecordLost is for a waiter that has found no record of a failure, and none from before its write.
func (l *Listener) checkNoRecordLost(ctx context.Context, w *waiter, kept keptRecords, isHandled bool) error {
	if kept.first == 0 {
		return nil
	}
	number, isGivenUp := l.recallGivenUp(w)
	if isHandled && !isGivenUp {
		return nil
	}
	stream := l.cfg.failureStream()
	switch isLost, err := l.mayHaveLostRecords(ctx, kept, w.created); {
	case err != nil || !isLost:
		return err
	case isGivenUp:
		return fmt.Errorf("%w: the record of %d@%s was removed from %q, so ReplayFailed cannot handle it; use RunPatch",
			ErrGivenUp, number, w.event.stream, stream)
	}
	return fmt.Errorf("%w: the event may have been skipped or parked, because %q has lost records that ReplayFailed has not handled; "+
		"do not truncate or delete that stream, or set $maxAge or $maxCount on it", ErrUnconfirmed, stream)
}

// mayHaveLostRecords reports whether a record from this time on may have been removed before ReplayFailed has handled it.
func (l *Listener) mayHaveLostRecords(ctx context.Context, kept keptRecords, since time.Time) (bool, error) {
	replayed, err := l.loadReplayed(ctx) // first, because ReplayFailed notes a loss before it passes it
	if err != nil {
		return false, err
	}
	isAllReplayed := kept.first <= ordering.NextNumber(replayed)
	e, err := l.client.ReadEvent(ctx, "$$"+l.cfg.failureStream(), eventstore.End, eventstore.Options(l.cfg.CallOptions...), eventstore.RawLinks())
	if err != nil && !isMissing(err) {
		return false, err
	}
	var m eventstore.StreamMetadata
	if err != nil || m.UnmarshalJSON(e.Original().Data) != nil {
		return !isAllReplayed, nil //nolint:nilerr // nothing says when the records were removed
	}
	var lostUntil time.Time
	if json.Unmarshal(m.Custom[lostUntilKey], &lostUntil) == nil && !lostUntil.Before(since) {
		return true, nil
	}
	return !isAllReplayed && (!e.Original().Created.Before(since) || // the stream was truncated or deleted since
		m.MaxAge > 0 && time.Since(since) >= m.MaxAge/2 || // the other half allows for the difference between the clocks
		m.MaxCount > 0 && kept.count >= m.MaxCount ||
		m.TruncateBefore > kept.first && !m.SoftDeleted()), nil
}

// lostUntilKey is a key in the metadata of a stream with failures. Records up to this time were removed before
// ReplayFailed has handled them. Its checkpoint passes such records too, so it does not show that.
const lostUntilKey = "failuresLostUntil"

// noteLostRecords stores that the records before this one were lost.
func (l *Listener) noteLostRecords(ctx context.Context, before *eventstore.Event) error {
	m, err := l.client.Metadata(ctx, before.Stream, l.cfg.CallOptions...)
	if err == nil {
		if m.Custom == nil {
			m.Custom = make(map[string]json.RawMessage)
		}
		m.Custom[lostUntilKey] = fmt.Appendf(nil, "%q", before.Created.Format(time.RFC3339Nano))
		_, err = l.client.SetMetadata(ctx, before.Stream, m.Version, m, l.cfg.CallOptions...)
	}
	if err != nil {
		return fmt.Errorf("record in the metadata of %q that it has lost records: %w", before.Stream, err)
	}
	return nil
}
