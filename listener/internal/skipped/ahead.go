package skipped

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/nameid"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
)

// Ahead describes the valid records whose events are after a session's starting checkpoint, and so are delivered again.
type Ahead struct {
	Count int
	End   int64 // the number after the last record that must be invalidated; 0 if there is none
}

// FindAhead finds the records whose events a session from the checkpoint gets again. Call it before handling any event.
//
// A record has the position of its event, but a copy to another server keeps the positions of the old server. So a
// record that seems to be ahead counts only if its event really follows the checkpoint. Otherwise it is stored again
// with the checkpoint as its position, before the old record is invalidated.
func (l *Log) FindAhead(ctx context.Context, from eventstore.Checkpoint) (Ahead, error) {
	own := invalidation{Listener: l.cfg.Name, Partition: l.cfg.PartitionName()}
	var candidates []Record
	for record, err := range Records(ctx, l.cfg.Client, l.stream, eventstore.Start, l.cfg.ReadOptions()) {
		if err != nil {
			return Ahead{}, err
		}
		if own.concerns(record.Listener, record.Partition) && !record.IsObsolete && record.IsAfter(from) {
			candidates = append(candidates, record.withoutData())
		}
	}
	if len(candidates) == 0 {
		return Ahead{}, nil
	}

	behind, err := l.notAfter(ctx, from, candidates)
	if err != nil {
		return Ahead{}, err
	}
	replayed, err := l.Replayed(ctx)
	if err != nil {
		return Ahead{}, err
	}

	for _, record := range behind {
		// Skip entries that were already replayed. An interrupted replay can leave them in the list.
		if record.Event.Link.Number < ordering.NextNumber(replayed) {
			continue
		}
		m := record.stored
		m.At = from
		id := nameid.New(uuid.NameSpaceURL, fmt.Appendf(nil, "%q again %d %v", l.stream, record.Event.Link.Number, from))
		err = l.append(ctx, id, &record.Event, m)
		if err != nil {
			return Ahead{}, fmt.Errorf("record a skipped event again: %w", err)
		}
	}
	return Ahead{Count: len(candidates) - len(behind), End: candidates[len(candidates)-1].Event.Link.Number + 1}, nil
}

// withoutData returns a slim copy of r, with just enough of r.Event to identify the record and the event that failed.
// The full r.Event shares memory with the whole page that it was read in, and would keep that page from being freed.
func (r Record) withoutData() Record { //nolint:gocritic // it changes its copy
	link := &eventstore.Event{Number: r.Event.Link.Number, Data: slices.Clone(r.Event.Link.Data)}
	r.Event = eventstore.ResolvedEvent{Link: link}
	return r
}

// notAfter returns the records whose events are at or before the given checkpoint. It reads the stream from the
// checkpoint on, and returns the records whose events never turn up.
func (l *Log) notAfter(ctx context.Context, from eventstore.Checkpoint, records []Record) ([]Record, error) {
	if from.IsStart() {
		return nil, nil
	}

	// nameOf identifies a record's event. If we received a link (a pointer to an event), use the link's target, because
	// links can be renumbered when a stream is copied to another server.
	isAll := l.cfg.Stream == eventstore.AllStreams
	nameOf := func(r *Record) eventinfo.Name {
		// In the log of all streams, a link and its target both appear. Use the name of the one that we received.
		if isAll {
			return eventinfo.Name{Stream: r.Stream, Number: r.Number}
		}
		return eventinfo.Target(&r.Event)
	}
	missing := make(map[eventinfo.Name]bool)
	for i := range records {
		missing[nameOf(&records[i])] = true
	}

	// Read until we have seen all the events. That is usually quick, as a restart rarely goes far back in the stream.
	for e, err := range l.cfg.Client.ReadStream(ctx, l.cfg.Stream, from, l.cfg.PageOptions()...) {
		if errors.Is(err, eventstore.ErrStreamNotFound) && !isAll {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("look for the skipped events: %w", err)
		}

		name := eventinfo.Target(&e)
		if isAll {
			name = eventinfo.Name{Stream: e.Original().Stream, Number: e.Original().Number}
		}
		delete(missing, name)
		if len(missing) == 0 {
			break
		}
	}
	return slices.DeleteFunc(slices.Clone(records), func(r Record) bool { return !missing[nameOf(&r)] }), nil
}
