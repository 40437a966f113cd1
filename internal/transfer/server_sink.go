package transfer

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/engine"
	"github.com/goeventstore/eventstore/internal/pause"
)

const (
	// windowSize is how many bytes of events wait to be written. The more there are, the more events share an append.
	windowSize = 32 << 20
	// appendSize is how many bytes one append has, if it has more than one event. Some storages limit an append.
	appendSize = 200_000
	// overhead is what an event takes in addition to its type, data and metadata.
	overhead = 128
)

// Batch returns as many of the first events as fit into one append, and at least one.
func Batch(events []eventstore.EventData) []eventstore.EventData {
	size := 0
	for i := range events {
		e := &events[i]
		if size += len(e.Data) + len(e.Metadata) + len(e.Type) + overhead; size > appendSize && i > 0 {
			return events[:i]
		}
	}
	return events
}

// ToServer returns a sink that writes to a server. It is faster if the user may read $all.
func ToServer(s Server) Sink { return &serverSink{Server: s} }

type serverSink struct {
	Server
	part    span      // that was read last
	denied  bool      // the user may not read $all
	waiting []*stream // those with events to write
	size    int       // of these events
}

// tolerate returns an error that ends the run. With InUse, an error about one stream only makes this stream fail.
func (p *plan) tolerate(s *stream, err error) error {
	ofStream := errors.Is(err, eventstore.ErrAccessDenied) || errors.Is(err, eventstore.ErrStreamDeleted) ||
		errors.Is(err, eventstore.ErrTooLarge)
	switch {
	case engine.IsConflict(err):
		s.fail("%s: %w", differs, err)
	case ofStream:
		s.fail("%w", err)
	default:
		return err
	}
	if p.InUse {
		return nil
	}
	return ErrIncomplete
}

func (t *serverSink) write(ctx context.Context, p *plan, s *stream, e *eventstore.Event) error {
	if len(s.waiting) == 0 && !p.Unordered {
		if err := t.writeWaiting(ctx, p); err != nil {
			return err
		}
	}
	if len(s.waiting) == 0 {
		t.waiting = append(t.waiting, s)
	}
	s.waiting = append(s.waiting, eventstore.EventData{
		ID: e.ID, Type: e.Type, JSON: e.JSON, Data: bytes.Clone(e.Data), Metadata: bytes.Clone(e.Metadata),
	})
	if t.size += sizeOf(e).total() + overhead; t.size < windowSize {
		return nil
	}
	return t.writeWaiting(ctx, p)
}

func (t *serverSink) writeWaiting(ctx context.Context, p *plan) error {
	streams := t.waiting
	t.waiting, t.size = t.waiting[:0], 0
	return each(ctx, streams, func(ctx context.Context, s *stream) error {
		events := s.waiting
		s.waiting = nil
		err := t.prepare(ctx, p, s)
		if err == nil {
			err = t.appendAll(ctx, p, s.name, s.stored+1-int64(len(events)), events)
		}
		return p.tolerate(s, err)
	})
}

func (t *serverSink) flush(ctx context.Context, p *plan) error {
	if err := t.writeWaiting(ctx, p); err != nil {
		return err
	}
	return each(ctx, p.round, func(ctx context.Context, s *stream) error {
		if s.err != nil || s.prepared {
			return nil //nolint:nilerr // the report has s.err
		}
		return p.tolerate(s, t.finish(ctx, p, s))
	})
}

// finish copies a stream that needs no events.
func (t *serverSink) finish(ctx context.Context, p *plan, s *stream) (err error) {
	from, to := &s.from, &s.to
	switch {
	case to.hard, p.moved(s) && (from.hard || from.soft):
		return nil
	case from.soft && to.soft && to.last == from.last && sameMetadata(deletedMetadata(from.metadata), deletedMetadata(to.metadata)):
		return nil
	case !from.hard:
		if err := t.prepare(ctx, p, s); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch metadata := deletedMetadata(from.metadata); {
	case from.hard:
		_, err = t.Client.HardDelete(ctx, s.name, eventstore.ExpectedVersion(to.last), t.calls())
		if errors.Is(err, eventstore.ErrStreamDeleted) { // by a run that was killed
			return nil
		}
	case from.soft && metadata != nil: // a delete would remove the other keys
		_, err = t.setMetadata(ctx, s.name, eventstore.Any, metadata)
	case from.soft:
		_, err = t.Client.Delete(ctx, s.name, eventstore.ExpectedVersion(from.last), t.calls())
	}
	return err
}

// fillersAtOnce is how many fillers are made at a time.
const fillersAtOnce = 1000

// prepare writes the metadata of a stream, and then its fillers. So no reader sees a filler, or an event without its
// access list.
func (t *serverSink) prepare(ctx context.Context, p *plan, s *stream) error {
	if s.prepared {
		return nil
	}
	s.prepared = true
	if err := t.writeMetadata(ctx, p, s); err != nil {
		return err
	}
	for next := s.to.last + 1; next < s.first; next += fillersAtOnce {
		fillers := make([]eventstore.EventData, min(s.first-next, fillersAtOnce))
		for i := range fillers { // each run makes the same ids
			id := uuid.NewSHA1(uuid.NameSpaceURL, []byte(FillerType+"/"+strconv.FormatInt(next+int64(i), 10)+"@"+s.name))
			fillers[i] = eventstore.EventData{ID: id, Type: FillerType}
		}
		if err := t.appendAll(ctx, p, s.name, next, fillers); err != nil {
			return err
		}
	}
	return nil
}

func (t *serverSink) writeMetadata(ctx context.Context, p *plan, s *stream) error {
	for to, attempts := s.to, 1; ; attempts++ {
		metadata := p.metadataFor(s, &to)
		if sameMetadata(metadata, to.metadata) {
			return nil
		}
		if len(metadata) == 0 {
			metadata = []byte("{}")
		}
		written, err := t.setMetadata(ctx, s.name, to.version, metadata)
		switch {
		case err == nil && to.soft: // the server restores the stream, and writes the metadata again with its own $tb
			to.soft, to.version, to.metadata = false, written.Last+1, truncatedBefore(metadata, to.last+1)
			if !sameMetadata(metadata, to.metadata) {
				continue
			}
			return nil
		case !engine.IsConflict(err) || attempts >= 10:
			return err
		}
		if err := errors.Join(pause.For(ctx, 50*time.Millisecond), t.readMetadata(ctx, s.name, &to)); err != nil {
			return err
		}
	}
}

// setMetadata is Client.SetRawMetadata with an id that ends with copiedMark.
func (t *serverSink) setMetadata(
	ctx context.Context, name string, expected eventstore.ExpectedVersion, metadata []byte,
) (eventstore.WriteResult, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	e := eventstore.EventData{ID: uuid.New(), Type: "$metadata", JSON: true, Data: metadata}
	copy(e.ID[len(e.ID)-len(copiedMark):], copiedMark)
	return t.Client.AppendOne(ctx, metadataPrefix+name, expected, e, t.calls())
}

// appendAll stores events with the numbers from first on.
func (t *serverSink) appendAll(ctx context.Context, p *plan, name string, first int64, events []eventstore.EventData) error {
	for step := p.Progress.Step(); len(events) > 0; {
		batch := Batch(events)
		if err := t.append(ctx, name, first, batch); err != nil {
			return err
		}
		step.Events.Add(int64(len(batch)))
		step.Done.Add(int64(len(batch)))
		first, events = first+int64(len(batch)), events[len(batch):]
	}
	return nil
}

// append stores a batch. Another run or a program may have stored its first events since the sink was read. A server
// accepts a repeated append only if it has all of its events, so after a conflict append sends each half on its own.
func (t *serverSink) append(ctx context.Context, name string, first int64, events []eventstore.EventData) error {
	limited, cancel := context.WithTimeout(ctx, patience)
	_, err := t.Client.Append(limited, name, eventstore.ExpectedVersion(first-1), events, t.calls())
	cancel()
	if !errors.Is(err, eventstore.ErrWrongExpectedVersion) || len(events) == 1 {
		return err
	}
	half := len(events) / 2
	if err := t.append(ctx, name, first, events[:half]); err != nil {
		return err
	}
	return t.append(ctx, name, first+int64(half), events[half:])
}
