package jobs

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/cursor"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/runner"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/skipped"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// replayBatch is how many events ReplayFailed handles before it saves its checkpoint and truncates the stream.
const replayBatch = 100

// Replay implements Listener.ReplayFailed during a pause.
func (l Listener) Replay(ctx context.Context) (handled int, _ error) {
	job, err := l.Head.NewReplay()
	if err != nil {
		return 0, err
	}

	r := replay{Listener: l, cfg: l.Settings, failures: skipped.NewLog(l.Settings), job: job}
	err = r.run(ctx)
	return r.handled, err
}

type replay struct {
	Listener
	cfg      *settings.Settings
	failures *skipped.Log
	job      *runner.Job

	cursor         cursor.Cursor // how far we have got in the list of skipped events
	next           int64         // the number of the record that is expected next
	handled        int
	truncateBefore int64 // records with lower numbers can be removed; 0 if there are none
	// hasForeign is true once we find another listener's entry in the list of skipped events. We must not truncate the
	// list past that entry, because the other listener still needs it.
	hasForeign bool
}

// run gives the handler another try at the events that were skipped after a failure. Events that are skipped after run
// has started are left for the next call.
func (r *replay) run(ctx context.Context) error {
	end, err := r.cfg.EndOf(ctx, r.failures.Stream())
	if err != nil || end.IsStart() {
		return err
	}
	last, _ := end.Number()

	err = r.load(ctx, end)
	if err != nil {
		return err
	}
	passed, err := r.passedByListener(ctx)
	if err != nil {
		return err
	}
	newest, err := r.newestRecords(ctx, last)
	if err != nil {
		return err
	}

	for record, err := range r.records(ctx) {
		isNew := err == nil && record.Event.Link.Number > last
		isAhead := record.Listener == r.cfg.Name && !record.IsObsolete && record.IsAfter(passed(record.Partition))
		if isNew || isAhead {
			break
		}
		if err != nil {
			return errors.Join(err, r.saveAndTruncate(ctx))
		}

		// Replay each event only once, from its newest entry. An event can be listed twice, because a failed replay
		// adds a new entry and may be interrupted before it deletes the old one.
		isReplaced := record.Event.Link.Number < newest[identify(&record.Failure)]
		err = r.replayNext(ctx, &record, record.IsObsolete || isReplaced)
		if err != nil {
			return errors.Join(err, r.saveAndTruncate(ctx))
		}
	}
	return r.saveAndTruncate(ctx)
}

// load restores our place in the list of skipped events, so that we continue where the last ReplayFailed call stopped.
// It fails if that place is no longer valid, for example because the server was restored from a backup.
func (r *replay) load(ctx context.Context, end eventstore.Checkpoint) error {
	stored, err := r.StateStore.Load(ctx, r.cfg.Store, r.cfg.ReplayName())
	if err != nil && !errors.Is(err, errkind.ErrNoCheckpoint) {
		return fmt.Errorf("load the checkpoint: %w", err)
	}
	at := stored.Point()
	r.cursor = cursor.New(at, cursor.Schedule{Events: replayBatch}, r.write)
	r.next = ordering.NextNumber(at.Checkpoint)

	number, isNumber := at.Checkpoint.Number()
	last, _ := end.Number()
	if isNumber && number > last {
		return r.cfg.BeyondEndError(at.Checkpoint, end)
	}
	return checkStored(ctx, r.cfg, r.failures.Stream(), r.cfg.ReplayName(), at)
}

func (r *replay) records(ctx context.Context) iter.Seq2[skipped.Record, error] {
	return skipped.Records(ctx, r.cfg.Client, r.failures.Stream(), eventstore.Start, r.cfg.ReadOptions())
}

// failedEvent identifies an event on which the handler failed. Its two fields differ only if we received a link, which
// is a pointer to an event in another stream.
type failedEvent struct{ received, target eventinfo.Name }

// identify returns a unique map key for a failed event. We may have received the event as a link, which is a pointer
// from another stream. The key therefore names both the link and its target. Neither is unique alone: two links can
// share a target, and copying a stream to a new server can renumber its links.
func identify(f *skipped.Failure) failedEvent {
	return failedEvent{received: eventinfo.Name{Stream: f.Stream, Number: f.Number}, target: eventinfo.Target(&f.Event)}
}

// newestRecords maps each skipped event to the number of its newest failure record, so that we replay it only once.
func (r *replay) newestRecords(ctx context.Context, last int64) (map[failedEvent]int64, error) {
	newest := make(map[failedEvent]int64)
	for record, err := range r.records(ctx) {
		if err != nil || record.Event.Link.Number > last {
			return newest, err
		}
		if record.Listener == r.cfg.Name && !record.IsObsolete {
			newest[identify(&record.Failure)] = record.Event.Link.Number
		}
	}
	return newest, nil
}

// passedByListener tells us which skipped events are safe to retry: those up to each partition's saved checkpoint.
//
// The listener will itself receive any later event again when it resumes, so a retry would apply that event twice.
// Handlers without transactions must tolerate duplicates, so for them every event is safe.
func (r *replay) passedByListener(ctx context.Context) (func(partition string) eventstore.Checkpoint, error) {
	stored := []eventstore.Checkpoint{eventstore.End}
	var err error
	if r.cfg.IsTx {
		stored, err = r.StateStore.Positions(ctx)
	}
	return func(partition string) eventstore.Checkpoint {
		for number, at := range stored {
			if partition == settings.PartitionName(number) {
				return at
			}
		}
		// No partition matches, so the event was skipped before the listener was partitioned. Any checkpoint will do,
		// because all partitions started from the same position.
		return stored[0]
	}, err
}

// warnOfOrder logs that a late retry of a skipped event may have overwritten newer data. It stays quiet if it can tell
// that no newer event has the same ordering key.
func (r *replay) warnOfOrder(ctx context.Context, f *skipped.Failure) {
	name := eventinfo.Target(&f.Event)
	end, err := r.cfg.EndOf(ctx, name.Stream)
	// The default ordering key is the stream name, so the last event of a stream has no newer event with its key.
	if err != nil || !r.cfg.HasDefaultKey || ordering.After(end, eventstore.After(name.Number)) {
		r.cfg.Logger.WarnContext(ctx, "a listener replayed an event out of order", slog.String("listener", r.cfg.Name),
			slog.String("event", name.String()),
			slog.String("advice", "check what it has overwritten; RetryThenHold keeps the order"))
	}
}

// replayNext processes one failure record. It passes the record's event to the handler, unless the record is obsolete,
// was replayed before, or belongs to another listener. It saves our progress periodically.
func (r *replay) replayNext(ctx context.Context, record *skipped.Record, isObsolete bool) error {
	f := &record.Failure
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}

	if f.Event.Link.Number > r.next {
		err := r.failures.RecordLost(ctx, f.Event.Link)
		if err != nil {
			return err
		}
	}
	r.next = max(r.next, f.Event.Link.Number+1)

	if f.Listener != r.cfg.Name {
		r.hasForeign = true
		return nil
	}

	order, err := f.Event.Checkpoint().Compare(r.cursor.Point().Checkpoint)
	if err == nil && order > 0 {
		err = r.handle(ctx, record, isObsolete)
	}
	if err != nil {
		return err
	}

	if !r.hasForeign {
		r.truncateBefore = f.Event.Link.Number + 1
	}
	if !r.cursor.IsDue(false) {
		return nil
	}
	return r.saveAndTruncate(ctx)
}

// handle moves the cursor past one of our records, and passes its event to the handler unless the record is obsolete.
func (r *replay) handle(ctx context.Context, record *skipped.Record, isObsolete bool) (err error) {
	if !isObsolete {
		isObsolete, err = r.failures.PrepareReplay(ctx, record)
		if err != nil {
			return err
		}
	}

	f := &record.Failure
	at := r.cursor.Point()
	wasHandled := false
	if isObsolete {
		at, err = r.job.Pass(ctx, at.Checkpoint, f.Event)
	} else {
		at, wasHandled, err = r.job.Handle(r.handlerContext(ctx, record), at.Checkpoint, f.Event)
	}
	if err != nil {
		return err
	}
	r.cursor.Advance(at, 1)

	if wasHandled {
		r.handled++
		if f.Event.Event != nil { // Event is nil if the skipped event has since been deleted from the server
			failed := identify(f)
			r.Head.Tracker().Recent().RecordReplayed(failed.received, failed.target)
		}
		r.warnOfOrder(ctx, f)
	}
	return nil
}

// handlerContext tells the handler of a saga where the event was in $all.
func (r *replay) handlerContext(ctx context.Context, record *skipped.Record) context.Context {
	if at, hasPosition := record.Position(); hasPosition && r.cfg.Role.IsSet() {
		return sagalink.WithReplay(ctx, at)
	}
	return ctx
}

// saveAndTruncate saves our position in the list of skipped events, and deletes the entries that we are done with. It
// runs even if ctx is done.
func (r *replay) saveAndTruncate(ctx context.Context) error {
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), timing.LastSave)
	defer cancel()

	err := r.cursor.Save(last)
	if err != nil || r.truncateBefore == 0 {
		return err
	}

	err = r.cfg.Client.TruncateBefore(last, r.failures.Stream(), r.truncateBefore, r.cfg.CallOptions...)
	if err != nil {
		return err
	}
	r.truncateBefore = 0
	return nil
}

// write stores a position of the cursor.
func (r *replay) write(ctx context.Context, at history.Point) error {
	err := r.job.Save(ctx, at)
	if err != nil || !r.hasForeign {
		return err
	}

	// Mark our replayed entries as obsolete, so that readers ignore them. We cannot just truncate the list, because it
	// also has entries that another listener still needs.
	_, err = r.failures.Invalidate(ctx, ordering.NextNumber(at.Checkpoint), eventstore.Start)
	return err
}
