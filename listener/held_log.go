package listener

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Each change of the held events is a record in a stream, and names the record that it builds on. A record counts only if the
// stored checkpoint leads to it through its note: "after 5 held 17" has the events that record 17 lists, "after 5 held 17-3" has
// them without the one with index 3, and "after 5 held 17-3-40" without 40 events of its key. The note is committed with the
// handler's writes. So nothing depends on a record whose transaction failed, was lost in a failover, or came from an instance
// without the lease.

const (
	heldSuffix = "/held" // follows SkippedStream
	noteWord   = " held "
)

// heldRecord is the data of a record.
type heldRecord struct {
	Listener   string                `json:"listener"`
	Previous   eventstore.Checkpoint `json:"previous,omitzero"` // Start if nothing was held before
	Changes    []heldEvent           `json:"changes,omitzero"`
	Partitions int                   `json:"partitions,omitzero"` // each of which has its own stream of records
}

// splitNote returns a stored checkpoint without its note and its tag, and the note, which is empty if nothing is held.
func splitNote(stored eventstore.Checkpoint) (at eventstore.Checkpoint, note string) {
	stored, _ = checkpoints.SplitTag(stored)
	place, note, hasNote := strings.Cut(stored.String(), noteWord)
	if hasNote {
		_ = stored.UnmarshalText([]byte(place)) // it comes from String
	}
	return stored, note
}

func withNote(at eventstore.Checkpoint, note string) eventstore.Checkpoint {
	if note != "" {
		_ = at.UnmarshalText([]byte(at.String() + noteWord + note)) // it comes from a heldSet
	}
	return at
}

// noteOf returns the note for the events of a set that has a record.
func noteOf(s *heldSet) string { return strconv.FormatInt(ordering.NextNumber(s.record), 10) }

// without returns a set without the first n events of a key. Its note needs no new record, so a retry that fails writes nothing.
func (s *heldSet) without(key string, n int) *heldSet {
	var changes []heldEvent
	for _, e := range s.ofKey(key, n) {
		changes = append(changes, heldEvent{At: e.At, IsReleased: true})
	}
	next := s.with(changes...)
	next.record, next.unrecorded = s.record, changes
	switch {
	case len(next.events) == 0:
	case n == 1:
		next.note = fmt.Sprintf("%s-%d", noteOf(s), s.first[key])
	default:
		next.note = fmt.Sprintf("%s-%d-%d", noteOf(s), s.first[key], n)
	}
	return next
}

// heldRecords is the stream with the records.
type heldRecords struct {
	client *eventstore.Client
	stream string
	opts   []eventstore.ReadOption
}

func (s *settings) heldRecords() heldRecords {
	stream := inPartition(SkippedStream(s.cfg.Name)+heldSuffix, s.partitionName())
	return heldRecords{s.client, stream, []eventstore.ReadOption{eventstore.Options(s.cfg.CallOptions...)}}
}

// read returns the events that a record lists, or the last one for End. It reads no further back than the record of known.
func (r heldRecords) read(ctx context.Context, record eventstore.Checkpoint, known *heldSet) (set *heldSet, listener string, err error) {
	var changes [][]heldEvent
	next := record
	opts := append(slices.Clip(r.opts), eventstore.Backward(), eventstore.RawLinks(), eventstore.Limit(math.MaxInt))
	for e, err := range r.client.ReadStream(ctx, r.stream, record, opts...) {
		if isMissing(err) {
			break
		}
		if err != nil {
			return nil, "", fmt.Errorf("read the held events: %w", err)
		}
		at := eventstore.At(e.Event.Number)
		if record.IsEnd() {
			record, next = at, at
		}
		if record == known.record {
			return known, "", nil
		}
		var data heldRecord
		if at != next || e.Event.Type != checkpoints.HeldType || json.Unmarshal(e.Event.Data, &data) != nil {
			continue
		}
		changes, next = append(changes, data.Changes), data.Previous
		if next.IsStart() {
			known = noneHeld
		}
		if next == known.record {
			slices.Reverse(changes)
			set = known.with(slices.Concat(changes...)...)
			set.record, set.partitions = record, data.Partitions
			return set, data.Listener, nil
		}
	}
	if record.IsEnd() {
		return noneHeld, "", nil
	}
	return nil, "", fmt.Errorf("%w: %q has no record %v, so rebuild the read model", errRecordMissing, r.stream, next)
}

var errRecordMissing = fmt.Errorf("%w: the list of held events is incomplete", eventstore.ErrHistoryChanged)

// failures passes the held keys of the last record to yield, and returns whether that wants more.
func (r heldRecords) failures(ctx context.Context, yield func(Failure, error) bool) bool {
	set, listener, err := r.read(ctx, eventstore.End, noneHeld)
	if err != nil {
		yield(Failure{}, err)
		return false
	}
	for number := range min(set.partitions, maxPartitions) {
		if !(heldRecords{r.client, inPartition(r.stream, partitionName(number)), r.opts}).failures(ctx, yield) {
			return false
		}
	}
	for _, key := range cmp.Or(set.summary, new(Held)).Keys {
		first := set.events[set.first[key.Key]]
		name, target := parseEventName(first.Name), parseEventName(first.Target)
		f := Failure{
			Listener: listener, Stream: name.stream, Number: name.number, Attempts: first.Attempts, Error: first.Error, Key: key.Key, Held: key.Events,
		}
		e, err := r.client.ReadEvent(ctx, target.stream, eventstore.At(target.number), r.opts...)
		if isMissing(err) || errors.Is(err, eventstore.ErrAccessDenied) || target.stream == "" {
			err = nil
		}
		f.Event.Event = e.Event
		f.Event.Link = &eventstore.Event{Stream: r.stream, Number: ordering.NextNumber(set.record), Type: linkTo, Data: []byte(first.Target)}
		if !yield(f, err) || err != nil {
			return false
		}
	}
	return true
}

// heldLog reads and writes the held events of a listener. Its methods are safe for concurrent use.
type heldLog struct {
	*settings
	ids     *checkpointIDs
	records heldRecords
	last    atomic.Pointer[heldSet] // of the last record that a note has named; nil before the first
}

// stored loads the checkpoint with its held events. It returns Config.From if the store has none.
func (l *heldLog) stored(ctx context.Context) (history.Point, *heldSet, error) {
	own, err := l.ids.loadOwn(ctx, l.cfg.Store)
	if err != nil {
		return own.Point, nil, err
	}
	if l.part != nil && own.layout.partitions == 0 {
		l = l.part.whole.heldLog
	}
	return l.withHeld(ctx, own.Point)
}

// withHeld returns a loaded checkpoint without its note, and the events that the note names.
func (l *heldLog) withHeld(ctx context.Context, p history.Point) (history.Point, *heldSet, error) {
	var note string
	p.Checkpoint, note = splitNote(p.Checkpoint)
	set, err := l.named(ctx, note)
	return p, set, err
}

// notePartitions makes the last record of a whole listener lead Failures to the records of its partitions.
func (l *heldLog) notePartitions(ctx context.Context) error {
	last, _, err := l.records.read(ctx, eventstore.End, noneHeld)
	if err == nil && last.partitions == l.cfg.Partitions {
		return nil
	}
	data := eventstore.JSONEvent(checkpoints.HeldType, heldRecord{Listener: l.cfg.Name, Partitions: l.cfg.Partitions})
	_, err = l.client.AppendOne(ctx, l.records.stream, eventstore.Any, data, l.cfg.CallOptions...)
	return err
}

// named returns the events that a note names.
func (l *heldLog) named(ctx context.Context, note string) (*heldSet, error) {
	if note == "" {
		return noneHeld, nil
	}
	var number int64
	index, n := 0, 1
	fields, _ := fmt.Sscanf(note, "%d-%d-%d", &number, &index, &n)
	set, err := l.listedBy(ctx, eventstore.At(max(number, 0)))
	switch {
	case err != nil:
		return nil, err
	case fields == 1 && len(set.events) > 0 && note == noteOf(set):
		return set, nil
	case fields > 1 && index >= 0 && index < len(set.events) && n > 0:
		set = set.without(set.events[index].Key, n)
		if set.note == note {
			return set, nil
		}
	}
	return nil, fmt.Errorf("%q %w; rebuild the read model", noteWord[1:]+note, errNotCheckpoint)
}

// listedBy returns the events of a record. It waits for a follower of a cluster that does not have the record yet.
func (l *heldLog) listedBy(ctx context.Context, record eventstore.Checkpoint) (*heldSet, error) {
	known := cmp.Or(l.last.Load(), noneHeld)
	if known.record == record {
		return known, nil
	}
	waits := pause.Doubling(firstPoll, pastEndInterval)
	for began := time.Now(); ; {
		set, _, err := l.records.read(ctx, record, known)
		if err == nil {
			l.last.Store(set)
		}
		if !errors.Is(err, errRecordMissing) || time.Since(began) >= pastEndTimeout {
			return set, err
		}
		if pause.For(ctx, waits.NextBackOff()) != nil {
			return nil, pause.ContextError(ctx, err)
		}
	}
}

// append stores a record, and returns the checkpoint at it.
func (l *heldLog) append(
	ctx context.Context, expected eventstore.ExpectedVersion, previous eventstore.Checkpoint, changes ...heldEvent,
) (eventstore.Checkpoint, error) {
	data := eventstore.JSONEvent(checkpoints.HeldType, heldRecord{Listener: l.cfg.Name, Previous: previous, Changes: changes})
	written, err := l.client.AppendOne(ctx, l.records.stream, expected, data, l.cfg.CallOptions...)
	at := eventstore.At(int64(written.Last))
	if err == nil && !ordering.After(at, previous) {
		err = fmt.Errorf("%w: %q has lost its record %v, so rebuild the read model", errRecordMissing, l.records.stream, previous)
	}
	if err != nil {
		return at, fmt.Errorf("record the held events: %w", err)
	}
	return at, nil
}
