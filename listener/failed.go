package listener

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/redact"
)

// SkippedStream returns the name of the stream in which the named listener records the events that [RetryThenSkip] has
// skipped. [Failures] also finds the keys of [RetryThenHold] under this name.
func SkippedStream(name string) string { return "skipped-" + name }

// linkTo is the event type of links.
const linkTo = "$>"

// maxErrorText is how many bytes of a handler's error are stored.
const maxErrorText = 8 << 10

// Failure describes an event that a listener has skipped or parked, or the first event of a key that it holds.
type Failure struct {
	// Event holds the failed event, with the failure record as its Link. Event.Event is nil if the event can no longer
	// be read.
	Event    eventstore.ResolvedEvent
	Listener string // Config.Name of the listener
	Stream   string // with Number, the event as the listener received it, which is the link if there was one
	Number   int64
	Attempts int    // handler calls, including those made by ReplayFailed
	Error    string // error message of the last call
	Key      string // the held key
	Held     int    // how many events of that key are held; 0 for an event that was skipped or parked
}

// failureRecord is the metadata of the link to an event that a listener has given up on.
type failureRecord struct {
	Listener  string                `json:"listener"`
	Stream    string                `json:"stream"`
	Number    int64                 `json:"number"`
	Attempts  int                   `json:"attempts"`
	Error     string                `json:"error"`
	At        eventstore.Checkpoint `json:"at,omitzero"`        // after the event, if it was read from $all; earlier releases omit it
	Partition string                `json:"partition,omitzero"` // that has given up on it, such as "partition-3"
}

// errorText returns as much of a handler's error as is stored.
func errorText(err error) string {
	text := redact.Error(err)
	return strings.ToValidUTF8(text[:min(len(text), maxErrorText)], "")
}

// Failures returns an iterator over the events that a listener has given up on. Pass the stream that you gave to
// [RetryThenPark], or [SkippedStream] for [RetryThenSkip] and [RetryThenHold]. Skipped and parked events come first, oldest
// first, followed by the held keys. A stream that does not exist has no failures.
//
// An event leaves the list when [Listener.ReplayFailed] or a retry has handled it, and when the listener starts at an earlier
// checkpoint, as in a rebuild.
func Failures(
	ctx context.Context, c *eventstore.Client, stream string, opts ...eventstore.ReadOption,
) iter.Seq2[Failure, error] {
	return func(yield func(Failure, error) bool) {
		for r, err := range readRecords(ctx, c, stream, opts) {
			if err != nil {
				yield(Failure{}, err)
				return
			}
			if !r.isVoid && !yield(r.failure(), nil) {
				return
			}
		}
		if strings.HasPrefix(stream, SkippedStream("")) {
			heldRecords{c, stream + heldSuffix, opts}.failures(ctx, yield)
		}
	}
}

// readRecord is a failure record as it was read.
type readRecord struct {
	failureRecord
	event  eventstore.ResolvedEvent
	isVoid bool
}

func (r *readRecord) failure() Failure {
	return Failure{Event: r.event, Listener: r.Listener, Stream: r.Stream, Number: r.Number, Attempts: r.Attempts, Error: r.Error}
}

// readRecords returns the records of a stream with failures, including void ones.
func readRecords(ctx context.Context, c *eventstore.Client, stream string, opts []eventstore.ReadOption) iter.Seq2[readRecord, error] {
	return func(yield func(readRecord, error) bool) {
		voids := sync.OnceValues(func() (voidList, error) { return readVoids(ctx, c, stream, opts) })
		for e, err := range c.ReadStream(ctx, stream, eventstore.Start, opts...) {
			if errors.Is(err, eventstore.ErrStreamNotFound) {
				return
			}
			var list voidList
			if err == nil {
				list, err = voids()
			}
			if err != nil {
				yield(readRecord{}, err)
				return
			}
			m, ok := parseFailure(&e)
			if ok && !yield(readRecord{m, e, list.covers(&m, e.Link.Number)}, nil) {
				return
			}
		}
	}
}

// parseFailure returns false for an event that no listener has written.
func parseFailure(e *eventstore.ResolvedEvent) (m failureRecord, ok bool) {
	ok = e.Link != nil && json.Unmarshal(e.Link.Metadata, &m) == nil && m.Attempts != 0
	return m, ok
}

// failureStream returns the stream for events that the policy gives up on, or "" if it never gives up.
func (cfg *Config) failureStream() string {
	switch cfg.OnFailure.action {
	case skip, hold:
		return SkippedStream(cfg.Name)
	case park:
		return cfg.OnFailure.stream
	default:
		return ""
	}
}

// replayName returns the name of the checkpoint of ReplayFailed.
func (cfg *Config) replayName() string { return cfg.Name + "/failed" }

// isOwnFailure reports whether e is a link that this listener has stored for a failed event. A listener of $all
// receives these links too. The same goes for the reports and held records of all listeners, which could cause further ones.
func (s *settings) isOwnFailure(e *eventstore.ResolvedEvent) bool {
	if e.All && checkpoints.IsBookkeeping(e.Original()) {
		return true
	}
	return e.Link != nil && e.Link.Stream == s.cfg.failureStream()
}

// failureLog is the stream in which a listener records the events that it has given up on. ReplayFailed has a checkpoint
// in that stream.
type failureLog struct {
	*settings
	stream string // "" if the listener never gives up
}

// add stores a link to an event that is given up on, with the error and the number of attempts.
//
// When the run ends before the checkpoint is saved, the next run stores the same link again. Both have the same id,
// so that the server keeps only one. After ReplayFailed the event can fail again, for example because the listener has
// begun again from the start. Then the link must be stored again although the server knows the id. So the id also
// depends on the checkpoint of ReplayFailed, on where it has truncated the stream, and on which records are void.
//
// The guard fails if another process may have made the record void in the meantime.
func (l *failureLog) add(ctx context.Context, e eventstore.ResolvedEvent, attempts int, cause error) (guard, error) {
	o := e.Original()
	m := failureRecord{Listener: l.cfg.Name, Stream: o.Stream, Number: o.Number, Attempts: attempts, Error: errorText(cause)}
	m.Partition = l.partitionName()
	if e.All {
		m.At = e.Checkpoint()
	}
	before, ok := parseFailure(&e)
	if ok && o.Stream == l.stream { // ReplayFailed has read it
		m.Stream, m.Number, m.At, m.Attempts = before.Stream, before.Number, before.At, before.Attempts+m.Attempts
		m.Partition = before.Partition
	}
	metadata, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	current, err := l.client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err != nil {
		return nil, fmt.Errorf("record the failed event: %w", err)
	}
	var target []byte
	if e.Event != nil {
		target = fmt.Appendf(nil, "%d@%s", e.Event.Number, e.Event.Stream)
	} else {
		target = e.Link.Data // the same target, which cannot be read: a link to the link would not be resolved
	}
	replayed, err := l.cfg.Store.Load(ctx, l.cfg.replayName())
	if err != nil && !errors.Is(err, ErrNoCheckpoint) {
		return nil, fmt.Errorf("record the failed event: load the checkpoint of ReplayFailed: %w", err)
	}
	name := fmt.Appendf(nil, "%q %q %q %d %d", l.stream, l.cfg.Name, o.Stream, o.Number, current.TruncateBefore)
	if err == nil {
		name = fmt.Appendf(name, " %v", replayed)
	}
	voidEnd := voidsOf(&current).end(l.cfg.Name, l.partitionName())
	if voidEnd > 0 {
		name = fmt.Appendf(name, " void %d", voidEnd)
	}
	id := uuid.NewSHA1(uuid.NameSpaceURL, name)
	_, err = l.client.Append(ctx, l.stream, eventstore.Any, []eventstore.EventData{
		{ID: id, Type: linkTo, Data: target, Metadata: metadata},
	}, l.cfg.CallOptions...)
	if err != nil {
		return nil, fmt.Errorf("record the failed event: %w", err)
	}
	return func(ctx context.Context, at eventstore.Checkpoint) error {
		if isPassed(&e, at) { // whoever has passed it has handled it, or has a valid record
			return nil
		}
		return l.checkVoidEnd(ctx, voidEnd)
	}, nil
}

// check returns ErrGivenUp if there is a record of the event from the time written on, or of an earlier one of its stream,
// which may be a part of the same write. Otherwise it returns what is left of the records, or zero if they reach back to
// before that time.
func (l *failureLog) check(ctx context.Context, event eventName, written time.Time) (keptRecords, error) {
	var kept keptRecords
	for from := eventstore.End; ; {
		page, err := l.client.ReadPage(ctx, l.stream, from, firstSearch, eventstore.Options(l.cfg.CallOptions...), eventstore.Backward())
		if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
			return keptRecords{}, err
		}
		if from.IsEnd() {
			kept.first = page.Last + 1
		}
		for i := range page.Events {
			e := &page.Events[i]
			if e.Original().Created.Before(written) {
				return keptRecords{}, nil
			}
			if err := l.checkRecord(ctx, e, event, written); err != nil {
				return keptRecords{}, err
			}
			kept.first, kept.count = e.Original().Number, kept.count+1
		}
		if page.End || err != nil {
			return kept, nil //nolint:nilerr // a stream that does not exist has no records
		}
		from = page.Next
	}
}

// checkRecord returns ErrGivenUp if e is the record of a failure that concerns the event, and was not replayed.
func (l *failureLog) checkRecord(ctx context.Context, e *eventstore.ResolvedEvent, event eventName, written time.Time) error {
	f, ok := parseFailure(e)
	if !ok || f.Listener != l.cfg.Name {
		return nil
	}
	failed := targetOf(e)
	if f.Stream == event.stream { // the written event can be a link itself
		failed = eventName{f.Stream, f.Number}
	}
	// Without the time of the write, an earlier event may belong to any earlier write.
	mayBeSameWrite := failed.number < event.number && !written.IsZero()
	isConcerned := failed.number == event.number || mayBeSameWrite
	if failed.stream != event.stream || !isConcerned {
		return nil
	}
	replayed, err := l.loadReplayed(ctx)
	if err != nil || ordering.After(replayed, placeOf(e)) {
		return err // ReplayFailed cannot always remove the records that it has passed
	}
	m, err := l.client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err != nil || voidsOf(&m).covers(&f, e.Link.Number) {
		return err
	}
	return fmt.Errorf("%w: %d@%s is recorded in %q; fix the cause and call ReplayFailed: %s",
		ErrGivenUp, failed.number, failed.stream, l.stream, f.Error)
}

// loadReplayed returns the checkpoint of ReplayFailed, or Start.
func (l *failureLog) loadReplayed(ctx context.Context) (eventstore.Checkpoint, error) {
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

// mayHaveLostRecords reports whether a record from this time on may have been removed before ReplayFailed has handled it.
func (l *failureLog) mayHaveLostRecords(ctx context.Context, kept keptRecords, since time.Time) (bool, error) {
	replayed, err := l.loadReplayed(ctx) // first, because ReplayFailed notes a loss before it passes it
	if err != nil {
		return false, err
	}
	isAllReplayed := kept.first <= ordering.NextNumber(replayed)
	e, err := l.client.ReadEvent(ctx, "$$"+l.stream, eventstore.End, eventstore.Options(l.cfg.CallOptions...), eventstore.RawLinks())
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
	wasChanged := !e.Original().Created.Before(since)                 // the stream was truncated or deleted since
	mayHaveExpired := m.MaxAge > 0 && time.Since(since) >= m.MaxAge/2 // the other half allows for the difference between the clocks
	isFull := m.MaxCount > 0 && kept.count >= m.MaxCount
	isTruncated := m.TruncateBefore > kept.first && !m.SoftDeleted()
	mayHaveRemoved := wasChanged || mayHaveExpired || isFull || isTruncated
	return !isAllReplayed && mayHaveRemoved, nil
}

// lostUntilKey is a key in the metadata of a stream with failures. Records up to this time were removed before
// ReplayFailed has handled them. Its checkpoint passes such records too, so it does not show that.
const lostUntilKey = "failuresLostUntil"

// noteLostRecords stores that the records before this one were lost.
func (l *failureLog) noteLostRecords(ctx context.Context, before *eventstore.Event) error {
	err := l.setCustom(ctx, lostUntilKey, func(*eventstore.StreamMetadata) any { return before.Created })
	if err != nil {
		return fmt.Errorf("record in the metadata of %q that it has lost records: %w", before.Stream, err)
	}
	return nil
}

// setCustom replaces a value in the metadata of the stream.
func (l *failureLog) setCustom(ctx context.Context, key string, value func(*eventstore.StreamMetadata) any) error {
	m, err := l.client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err != nil {
		return err
	}
	if m.Custom == nil {
		m.Custom = make(map[string]json.RawMessage)
	}
	m.Custom[key], err = json.Marshal(value(&m))
	if err == nil {
		_, err = l.client.SetMetadata(ctx, l.stream, m.Version, m, l.cfg.CallOptions...)
	}
	return err
}
