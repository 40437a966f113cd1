package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// replayBatch is how many events ReplayFailed handles before it saves its checkpoint and truncates the stream.
const replayBatch = 100

// ReplayFailed passes the events that the listener has skipped or parked to its handler again, and returns how many
// were handled. It requires [RetryThenSkip], [RetryThenPark] or [RetryThenHold]. The handler receives the failed event as
// ResolvedEvent.Event and the failure record as ResolvedEvent.Link.
//
// ReplayFailed processes the events that [Failures] lists when it starts, and removes them by truncating the failure
// stream. An event that fails again is recorded anew at the end of the stream, with its attempts added up. If the
// stream is shared, the first record of another listener and everything after it is kept, but neither listed nor
// replayed again.
//
// The listener is paused during the replay, and does not have to be running. ReplayFailed does not take the lease, so
// call it in only one instance. It keeps its own checkpoint in the listener's store, under the listener's name followed
// by "/failed", so that events are replayed at least once, and with NewTx exactly once. The exception is an event that one
// instance handles while another, which has no lease or has just lost it, is recording it. [RetryThenHold] has no such case.
//
// A replay comes out of order, after any later events of the same key. ReplayFailed logs a warning if the event's stream has
// later events, and always if Config.Key is set. [RetryThenHold] keeps the order and needs no replay.
//
// A listener that starts before a recorded event, as after a rebuild or a crash, makes the record void, because it gets the
// event again. It notes that under the key "voidFailures" in the metadata of the failure stream, so keep that key. If you
// restore the store to a time between a skip and its replay or a reset, the event is lost, because its record is gone.
func (l *Listener) ReplayFailed(ctx context.Context) (handled int, err error) {
	if l.cfg.failureStream() == "" {
		return 0, l.cfg.invalid("ReplayFailed requires OnFailure to be RetryThenSkip or RetryThenPark")
	}
	r := failureReplay{settings: l.settings, failures: l.failures, retrier: l.retrier, recent: l.recent, stored: l.storedCheckpoints}
	err = l.pauser.whilePaused(ctx, func(ctx context.Context) error { return r.run(ctx, l.sinks) })
	if err != nil {
		return r.handled, fmt.Errorf("listener %q: replay: %w", l.cfg.Name, err)
	}
	return r.handled, nil
}

// failureReplay is the state of one call of ReplayFailed.
type failureReplay struct {
	*settings
	failures *failureLog
	retrier  *retrier
	recent   *recent
	stored   func(context.Context) ([]eventstore.Checkpoint, error)

	sink           sink
	point          history.Point // after the last replayed event
	next           int64         // the number of the record that is expected next
	handled        int
	unsaved        int   // events replayed since point was saved
	truncateBefore int64 // events with lower numbers can be removed; 0 if there are none
	hasForeign     bool  // an event of another listener was found, and the stream must not be truncated after it
}

func (r *failureReplay) run(ctx context.Context, sinks *sinks) (err error) {
	stream, name := r.failures.stream, r.cfg.replayName()
	r.sink, err = sinks.open(name, r.cfg.Store, nil)
	if err != nil {
		return err
	}
	end, err := r.endOf(ctx, stream)
	if err != nil || end.IsStart() {
		return err
	}
	last, _ := end.Number()
	r.point, err = sinks.ids.load(ctx, r.cfg.Store, name)
	if err != nil && !errors.Is(err, ErrNoCheckpoint) {
		return fmt.Errorf("load the checkpoint: %w", err)
	}
	n, ok := r.point.Checkpoint.Number()
	if ok && n > last {
		return &BeyondEndError{Checkpoint: r.point.Checkpoint, End: end}
	}
	if err := r.checkStored(ctx, stream, name, r.point); err != nil {
		return err
	}
	r.next = ordering.NextNumber(r.point.Checkpoint)
	passed, err := r.passedByListener(ctx)
	if err != nil {
		return err
	}
	newest, err := r.newestRecords(ctx, last)
	if err != nil {
		return err
	}
	for record, err := range readRecords(ctx, r.client, stream, r.readOptions()) {
		isNew := err == nil && record.event.Link.Number > last
		isAhead := record.Listener == r.cfg.Name && !record.isVoid && record.isAfter(passed(record.Partition))
		if isNew || isAhead {
			break
		}
		if err == nil {
			isReplaced := record.event.Link.Number < newest[eventName{record.Stream, record.Number}]
			err = r.replayNext(ctx, record.failure(), record.isVoid || isReplaced)
		}
		if err != nil {
			return errors.Join(err, r.saveAndTruncate(ctx))
		}
	}
	return r.saveAndTruncate(ctx)
}

// newestRecords returns the number of the newest valid record of each event, up to last. Only that one is replayed. An event has
// two if a replay has recorded it anew, and has ended before its checkpoint passed the old record.
func (r *failureReplay) newestRecords(ctx context.Context, last int64) (map[eventName]int64, error) {
	newest := make(map[eventName]int64)
	for record, err := range readRecords(ctx, r.client, r.failures.stream, r.readOptions()) {
		if err != nil || record.event.Link.Number > last {
			return newest, err
		}
		if record.Listener == r.cfg.Name && !record.isVoid {
			newest[eventName{record.Stream, record.Number}] = record.event.Link.Number
		}
	}
	return newest, nil
}

// passedByListener returns the checkpoint after which no event may be replayed, because a listener with transactions is still
// going to apply it, for the partition of any record. For other listeners that is End, because they may repeat events.
func (r *failureReplay) passedByListener(ctx context.Context) (func(partition string) eventstore.Checkpoint, error) {
	stored, err := []eventstore.Checkpoint{eventstore.End}, error(nil)
	_, isTx := r.sink.(heldCommitter)
	if isTx {
		stored, err = r.stored(ctx)
	}
	return func(partition string) eventstore.Checkpoint {
		for number, at := range stored {
			if partition == partitionName(number) {
				return at
			}
		}
		return stored[0] // the record is from before the split, and so before every partition
	}, err
}

// warnOfOrder logs that an event was replayed after later ones, unless it is the last of its key.
func (r *failureReplay) warnOfOrder(ctx context.Context, f *Failure) {
	name := targetOf(&f.Event)
	end, err := r.endOf(ctx, name.stream)
	if err != nil || !r.hasDefaultKey || ordering.After(end, eventstore.After(name.number)) {
		r.cfg.Logger.WarnContext(ctx, "a listener replayed an event out of order", slog.String("listener", r.cfg.Name),
			slog.String("event", name.String()), slog.String("advice", "check what it has overwritten; RetryThenHold keeps the order"))
	}
}

func (r *failureReplay) replayNext(ctx context.Context, f Failure, isVoid bool) error {
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}
	if f.Event.Link.Number > r.next {
		if err := r.failures.noteLostRecords(ctx, f.Event.Link); err != nil {
			return err
		}
	}
	r.next = max(r.next, f.Event.Link.Number+1)
	if f.Listener != r.cfg.Name {
		r.hasForeign = true
		return nil
	}
	order, err := f.Event.Checkpoint().Compare(r.point.Checkpoint)
	switch {
	case err != nil:
		return err
	case order > 0 && isVoid:
		p, err := r.sink.skipTo(ctx, r.point.Checkpoint, history.After(&f.Event), nil)
		if err != nil {
			return err
		}
		r.point = p.point
		r.unsaved++
	case order > 0:
		s := step{retrier: r.retrier, sink: r.sink, after: r.point.Checkpoint, events: []eventstore.ResolvedEvent{f.Event}}
		if err := s.do(ctx, ctx); err != nil {
			return err
		}
		if s.result.handled > 0 {
			r.recent.noteReplayed(&f)
			r.warnOfOrder(ctx, &f)
		}
		r.point = s.result.point
		r.handled += s.result.handled
		r.unsaved++
	}
	if !r.hasForeign {
		r.truncateBefore = f.Event.Link.Number + 1
	}
	if r.unsaved < replayBatch {
		return nil
	}
	return r.saveAndTruncate(ctx)
}

// saveAndTruncate saves the checkpoint and truncates the stream. It does so also when ctx has ended.
func (r *failureReplay) saveAndTruncate(ctx context.Context) error {
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSave)
	defer cancel()
	if r.unsaved > 0 {
		if err := r.sink.save(last, r.point); err != nil {
			return err
		}
		if r.hasForeign { // truncation cannot remove them
			if err := r.failures.makeVoid(last, ordering.NextNumber(r.point.Checkpoint), eventstore.Start); err != nil {
				return err
			}
		}
		r.unsaved = 0
	}
	if r.truncateBefore == 0 {
		return nil
	}
	if err := r.client.TruncateBefore(last, r.failures.stream, r.truncateBefore, r.cfg.CallOptions...); err != nil {
		return err
	}
	r.truncateBefore = 0
	return nil
}
