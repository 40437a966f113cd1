package skipped

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Log is the stream in which a listener or a partition records the events that it gives up on. It keeps nothing in memory.
// ReplayFailed has a checkpoint in that stream.
type Log struct {
	cfg    *settings.Settings
	stream string
}

// NewLog returns the log of Config.OnFailure. If that names no stream, it is the one for skipped events, because a listener that
// holds events from an earlier policy may still have to skip them.
func NewLog(cfg *settings.Settings) *Log {
	return &Log{cfg: cfg, stream: cmp.Or(cfg.OnFailure.Stream, StreamOf(cfg.Name))}
}

// Stream returns the name of the stream.
func (l *Log) Stream() string { return l.stream }

// Guard must succeed before the checkpoint passes a recorded event. It gets the stored position, which under NewTx no other
// process can move during the call.
type Guard func(ctx context.Context, at eventstore.Checkpoint) error

// Add stores a link to an event that is given up on, with the error and the number of attempts. The guard returns ErrVoid if
// another process may have made the record void in the meantime.
func (l *Log) Add(ctx context.Context, e eventstore.ResolvedEvent, attempts int, cause error) (Guard, error) {
	current, err := l.cfg.Client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err != nil {
		return nil, fmt.Errorf("record the failed event: %w", err)
	}
	voidEnd := voidsOf(&current).end(l.cfg.Name, l.cfg.PartitionName())
	link := eventstore.EventData{Type: eventinfo.LinkType, Data: targetOfLink(&e)}
	link.Metadata, err = json.Marshal(l.describe(&e, attempts, cause))
	if err == nil {
		link.ID, err = l.idOf(ctx, e.Original(), current.TruncateBefore, voidEnd)
	}
	if err == nil {
		_, err = l.cfg.Client.Append(ctx, l.stream, eventstore.Any, []eventstore.EventData{link}, l.cfg.CallOptions...)
	}
	if err != nil {
		return nil, fmt.Errorf("record the failed event: %w", err)
	}
	return func(ctx context.Context, at eventstore.Checkpoint) error {
		if eventinfo.IsPassed(&e, at) { // whoever has passed it has handled it, or has a valid record
			return nil
		}
		return l.checkVoidEnd(ctx, voidEnd)
	}, nil
}

func targetOfLink(e *eventstore.ResolvedEvent) []byte {
	if e.Event == nil {
		return e.Link.Data // the same target, which cannot be read: a link to the link would not be resolved
	}
	return []byte(eventinfo.Target(e).String())
}

// describe returns the metadata of a new record. An event that ReplayFailed has read keeps the origin of its earlier record.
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

// idOf returns the ID of the record of an event.
//
// When the run ends before the checkpoint is saved, the next run stores the same link again. Both have the same ID, so that the
// server keeps only one. After ReplayFailed the event can fail again, for example because the listener has begun again from the
// start. Then the link must be stored again although the server knows the ID. So the ID also depends on the checkpoint of
// ReplayFailed, on where it has truncated the stream, and on which records are void.
func (l *Log) idOf(ctx context.Context, e *eventstore.Event, truncateBefore, voidEnd int64) (uuid.UUID, error) {
	name := fmt.Appendf(nil, "%q %q %q %d %d", l.stream, l.cfg.Name, e.Stream, e.Number, truncateBefore)
	replayed, err := l.cfg.Store.Load(ctx, l.cfg.ReplayName())
	switch {
	case err == nil:
		name = fmt.Appendf(name, " %v", replayed)
	case !errors.Is(err, errkind.ErrNoCheckpoint):
		return uuid.Nil, fmt.Errorf("load the checkpoint of ReplayFailed: %w", err)
	}
	if voidEnd > 0 {
		name = fmt.Appendf(name, " void %d", voidEnd)
	}
	return uuid.NewSHA1(uuid.NameSpaceURL, name), nil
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

// setCustom replaces a value in the metadata of the stream.
func (l *Log) setCustom(ctx context.Context, key string, value func(*eventstore.StreamMetadata) any) error {
	m, err := l.cfg.Client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err != nil {
		return err
	}
	if m.Custom == nil {
		m.Custom = make(map[string]json.RawMessage)
	}
	m.Custom[key], err = json.Marshal(value(&m))
	if err == nil {
		_, err = l.cfg.Client.SetMetadata(ctx, l.stream, m.Version, m, l.cfg.CallOptions...)
	}
	return err
}
