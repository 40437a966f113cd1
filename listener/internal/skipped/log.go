package skipped

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/nameid"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Log is the stream in which a listener or a partition records the events that it gives up on. It keeps nothing in
// memory. ReplayFailed has a checkpoint in that stream.
type Log struct {
	cfg    *settings.Settings
	stream string
}

// NewLog returns the log in the stream that Config.OnFailure names. If it names none, the default stream for skipped
// events is used, because a listener that holds events from an earlier policy may still have to skip them.
func NewLog(cfg *settings.Settings) *Log {
	return &Log{cfg: cfg, stream: cmp.Or(cfg.OnFailure.Stream, StreamOf(cfg.Name))}
}

// Stream returns the name of the stream.
func (l *Log) Stream() string { return l.stream }

// Guard checks that a new record is still valid. It must succeed before the checkpoint passes the record's event. at is
// the stored position, which under NewTx no other process can move during the call.
type Guard func(ctx context.Context, at eventstore.Checkpoint) error

// Add stores a link to an event that is given up on, with the error and the number of attempts. The guard returns
// ErrObsolete if another process may have invalidated the record in the meantime.
func (l *Log) Add(ctx context.Context, e eventstore.ResolvedEvent, attempts int, cause error) (Guard, error) {
	current, err := l.cfg.Client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err != nil {
		return nil, fmt.Errorf("record the failed event: %w", err)
	}
	invalidatedEnd := invalidationsOf(&current).end(l.cfg.Name, l.cfg.PartitionName())
	id, err := l.idOf(ctx, e.Original(), current.TruncateBefore, invalidatedEnd)
	if err != nil {
		return nil, fmt.Errorf("record the failed event: %w", err)
	}
	if err := l.append(ctx, id, &e, l.describe(&e, attempts, cause)); err != nil {
		return nil, fmt.Errorf("record the failed event: %w", err)
	}

	return func(ctx context.Context, at eventstore.Checkpoint) error {
		// Skip the check if the stored checkpoint is already past the event. Whoever moved it there has either handled
		// the event or listed it for a retry, so our entry no longer matters.
		if eventinfo.IsPassed(&e, at) {
			return nil
		}
		return l.checkNotInvalidated(ctx, invalidatedEnd)
	}, nil
}

// append adds e to the list of skipped events. It stores a link (a pointer) to the event, with m as the link's
// metadata. The server cannot follow a link to a link, so we always point to the actual event.
func (l *Log) append(ctx context.Context, id uuid.UUID, e *eventstore.ResolvedEvent, m metadata) (err error) { //nolint:gocritic // it is only encoded
	record := eventstore.EventData{ID: id, Type: eventinfo.LinkType, Data: []byte(eventinfo.Target(e).String())}
	if e.Event == nil {
		record.Data = e.Link.Data // e is a broken link; copy its text as is, because it may not even parse
	}
	// If the event was deleted, do not mark our entry as a link. Dangling links can break projections on old servers.
	if l.isRemoved(ctx, eventinfo.Target(e)) {
		record.Type = checkpoints.RemovedType
	}

	record.Metadata, err = json.Marshal(m)
	if err != nil {
		return err
	}
	_, err = l.cfg.Client.AppendOne(ctx, l.stream, eventstore.Any, record, l.cfg.CallOptions...)
	return err
}

// isRemoved reports whether the named event has certainly been deleted from the server. When in doubt it returns false.
func (l *Log) isRemoved(ctx context.Context, name eventinfo.Name) bool {
	page, err := l.cfg.Client.ReadPage(ctx, name.Stream, eventstore.At(name.Number), 1,
		l.cfg.Call(), eventstore.RawLinks(), eventstore.Backward())
	switch {
	case errors.Is(err, eventstore.ErrStreamDeleted):
		return true
	case err != nil && !errors.Is(err, eventstore.ErrStreamNotFound):
		return false
	case len(page.Events) > 0 && page.Events[0].Original().Number == name.Number:
		return false
	}
	return page.Last >= name.Number // an event beyond the stream's end may just not be replicated yet
}

// describe returns the details to store about a failed event. An event that was skipped earlier can fail again during
// ReplayFailed. In that case we keep its original stream, position and partition, and add up the attempts.
func (l *Log) describe(e *eventstore.ResolvedEvent, attempts int, cause error) metadata {
	o := e.Original()
	m, isRecord := parseMetadata(e)
	isReplayed := isRecord && o.Stream == l.stream
	if !isReplayed {
		m = metadata{Stream: o.Stream, Number: o.Number, Partition: l.cfg.PartitionName()}
		if e.All {
			m.At = e.Checkpoint()
		}
	}

	m.Listener = l.cfg.Name
	m.Attempts += attempts
	m.Error = ErrorText(cause)
	return m
}

// idOf returns the ID under which to log e's failure. The same failure normally gets the same ID, and the server
// ignores a write that repeats an ID. So resending the write after a lost reply does not log the failure twice.
func (l *Log) idOf(ctx context.Context, e *eventstore.Event, truncateBefore, invalidatedEnd int64) (uuid.UUID, error) {
	// Give the event a new ID if it fails again later, or the server would drop the new entry as a duplicate. To do so,
	// we hash in values that change when the old entry is deleted, replayed or marked as obsolete.
	name := fmt.Appendf(nil, "%q %q %q %d %d", l.stream, l.cfg.Name, e.Stream, e.Number, truncateBefore)
	replayed, err := l.cfg.Store.Load(ctx, l.cfg.ReplayName())
	switch {
	case err == nil:
		name = fmt.Appendf(name, " %v", replayed)
	case !errors.Is(err, errkind.ErrNoCheckpoint):
		return uuid.Nil, fmt.Errorf("load the checkpoint of ReplayFailed: %w", err)
	}
	if invalidatedEnd > 0 {
		name = fmt.Appendf(name, " void %d", invalidatedEnd)
	}
	return nameid.New(uuid.NameSpaceURL, name), nil
}

// Replayed returns the checkpoint of ReplayFailed, or Start.
func (l *Log) Replayed(ctx context.Context) (eventstore.Checkpoint, error) {
	at, err := l.cfg.Store.Load(ctx, l.cfg.ReplayName())
	switch {
	case errors.Is(err, errkind.ErrNoCheckpoint):
		return eventstore.Start, nil
	case err != nil:
		return eventstore.Start, fmt.Errorf("load the checkpoint of ReplayFailed: %w", err)
	}
	return at, nil
}

func (l *Log) setCustom(ctx context.Context, key string, value func(*eventstore.StreamMetadata) any) error {
	m, err := l.cfg.Client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err != nil {
		return err
	}
	if m.Custom == nil {
		m.Custom = make(map[string]json.RawMessage)
	}
	m.Custom[key], err = json.Marshal(value(&m))
	if err != nil {
		return err
	}
	_, err = l.cfg.Client.SetMetadata(ctx, l.stream, m.Version, m, l.cfg.CallOptions...)
	return err
}
