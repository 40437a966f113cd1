package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sort"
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

func (t *serverSink) inspect(ctx context.Context, p *plan) error {
	if err := t.readOn(ctx, p, "reading the target"); err != nil {
		return err
	}
	return t.checkSizes(ctx, p)
}

func (t *serverSink) verify(ctx context.Context, p *plan) error { return t.readOn(ctx, p, "verifying") }

// readOn reads what was written to the server since the last call.
func (t *serverSink) readOn(ctx context.Context, p *plan, name string) error {
	if len(p.round) == 0 {
		return nil
	}
	step := p.begin(name)
	if !t.denied {
		part, err := t.next(ctx, t.part)
		if t.denied = errors.Is(err, eventstore.ErrAccessDenied); !t.denied {
			if t.part = part; err != nil {
				return err
			}
			return t.scan(ctx, part, &p.Select, step, func(r *eventstore.ResolvedEvent) error {
				if name, isMetadata := streamOf(r.Event); p.selects(name) {
					s := p.entry(name)
					if !s.inRound && !s.prepared {
						p.note(noteOthers, name)
					}
					p.found(s, r.Event, isMetadata)
				}
				return nil
			})
		}
	}
	step.Total.Store(int64(len(p.round)))
	return each(ctx, p.round, func(ctx context.Context, s *stream) error {
		defer step.Done.Add(1)
		return p.tolerate(s, t.readStream(ctx, p, s))
	})
}

// found records an event of the sink.
func (p *plan) found(s *stream, e *eventstore.Event, isMetadata bool) {
	if !isMetadata && s.compares(e.Number) {
		if p.InUse && s.to.last < 0 { // programs may have removed the events before it
			s.start = e.Number
		}
		s.got += p.hash(e)
	} else if !isMetadata && p.InUse && s.to.last < 0 && e.Number > s.from.last {
		s.start = s.from.last + 1
	}
	s.to.apply(e, isMetadata)
}

// readStream is readOn for one stream, without $all. It cannot see events that the metadata hide.
func (t *serverSink) readStream(ctx context.Context, p *plan, s *stream) error {
	page, err := t.page(ctx, s.name, eventstore.End, 1, eventstore.Backward())
	if s.to.hard = errors.Is(err, eventstore.ErrStreamDeleted); err != nil {
		if s.to.hard {
			return nil
		}
		return err
	}
	if page.Last > s.to.last {
		err = t.read(ctx, s.name, eventstore.At(s.to.last+1), func(e *eventstore.ResolvedEvent) error {
			p.found(s, e.Event, false)
			return nil
		})
	}
	if page.Last > s.to.last {
		if s.to.last, s.to.lastID = page.Last, uuid.Nil; page.Last < s.first {
			s.to.filler = page.Last // or another event that both sides have deleted
		} else if p.InUse && s.got == 0 {
			s.start = page.Last + 1
		}
	}
	if err != nil {
		return err
	}
	if err = t.readMetadata(ctx, s.name, &s.to); errors.Is(err, eventstore.ErrAccessDenied) && len(s.from.metadata) == 0 {
		return nil // there are none to copy
	}
	return err
}

func (t *serverSink) readMetadata(ctx context.Context, name string, to *state) error {
	last, err := t.last(ctx, metadataPrefix+name)
	if last.Event != nil {
		to.soft = false // the last event is the truth
		to.apply(last.Event, true)
	}
	return err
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

// checkSizes finds the streams with an event that is too large for the server. Servers do not tell their limit. So it
// sends events of these sizes with an expected version that is wrong: the server checks the size first, and stores nothing.
func (t *serverSink) checkSizes(ctx context.Context, p *plan) error {
	var large []*stream
	for _, s := range p.round {
		if _, events := s.missing(); events > 0 && s.largest.total() > appendSize {
			large = append(large, s)
		}
	}
	for _, s := range large { // the largest event may be one that is not copied
		s.largest = size{}
	}
	if len(large) == 0 {
		return nil
	}
	err := p.From.events(ctx, p, func(e *eventstore.Event) error {
		if s := p.byName[e.Stream]; s != nil && s.compares(e.Number) && e.Number > s.to.last && sizeOf(e).total() > s.largest.total() {
			s.largest = sizeOf(e)
		}
		return nil
	})
	slices.SortFunc(large, func(a, b *stream) int { return cmp.Compare(a.largest.total(), b.largest.total()) })
	fit := sort.Search(len(large), func(i int) bool {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		s := large[i]
		probe := eventstore.EventData{Type: "x", Data: make([]byte, s.largest.data), Metadata: make([]byte, max(s.largest.rest-1, 0))}
		_, refusal := t.Client.AppendOne(ctx, s.name, math.MaxInt32-1, probe, t.calls())
		return errors.Is(refusal, eventstore.ErrTooLarge)
	})
	for _, s := range large[fit:] {
		s.fail("%w: the target does not accept one of its events, which has %d bytes: raise its MaxAppendSize, or write to it over TCP",
			eventstore.ErrTooLarge, s.largest.total())
	}
	return err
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
			return nil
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
		_, err = t.Client.SetRawMetadata(ctx, s.name, eventstore.Any, metadata, t.calls())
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
		limited, cancel := context.WithTimeout(ctx, patience)
		written, err := t.Client.SetRawMetadata(limited, s.name, to.version, metadata, t.calls())
		cancel()
		switch {
		case err == nil && to.soft: // the server restores the stream, and writes the metadata again with its own $tb
			to.soft, to.version, to.metadata = false, written.Last+1, truncatedBefore(metadata, to.last+1)
			if !sameMetadata(metadata, to.metadata) {
				continue
			}
			return nil
		case !engine.IsConflict(err) || attempts == 10:
			return err
		}
		if err := errors.Join(pause.Sleep(ctx, 50*time.Millisecond), t.readMetadata(ctx, s.name, &to)); err != nil {
			return err
		}
	}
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
