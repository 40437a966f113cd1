package listener

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// replayBatch is how many events ReplayFailed handles before it saves its checkpoint and truncates the stream.
const replayBatch = 100

// ReplayFailed passes the events that the listener has skipped or parked to its handler again, and returns how many
// were handled. It requires [RetryThenSkip] or [RetryThenPark]. The handler receives the failed event as
// ResolvedEvent.Event and the failure record as ResolvedEvent.Link.
//
// ReplayFailed processes the events that [Failures] lists when it starts, and removes them by truncating the failure
// stream. An event that fails again is recorded anew at the end of the stream, with its attempts added up. If the
// stream is shared, the first record of another listener and everything after it is kept, but not replayed twice.
//
// The listener is paused during the replay, and does not have to be running. ReplayFailed does not take the lease, so
// call it in only one instance. It keeps its own checkpoint in the listener's store, under the listener's name followed
// by "/failed", so that events are replayed at least once, and with NewTx exactly once.
//
// A record does not show whether the listener has handled its event since. That happens after a rebuild, after a restore
// of the store, and when the listener stops while it skips the event. ReplayFailed then applies the event a second time.
func (l *Listener) ReplayFailed(ctx context.Context) (handled int, err error) {
	if l.cfg.failureStream() == "" {
		return 0, l.cfg.invalid("ReplayFailed requires OnFailure to be RetryThenSkip or RetryThenPark")
	}
	r := failureReplay{settings: l.settings, failures: l.failures, retrier: l.retrier, recent: l.recent}
	err = l.pauser.whilePaused(ctx, func(ctx context.Context, _ eventstore.Checkpoint) error { return r.run(ctx, l.sinks) })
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
	r.sink, err = sinks.open(name, r.cfg.Store)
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
	for f, err := range Failures(ctx, r.client, stream, r.readOptions()...) {
		if err == nil && f.Event.Link.Number > last {
			break
		}
		if err == nil {
			err = r.replayNext(ctx, f)
		}
		if err != nil {
			return errors.Join(err, r.saveAndTruncate(ctx))
		}
	}
	return r.saveAndTruncate(ctx)
}

func (r *failureReplay) replayNext(ctx context.Context, f Failure) error {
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
	if c, err := f.Event.Checkpoint().Compare(r.point.Checkpoint); err != nil {
		return err
	} else if c > 0 {
		s := step{retrier: r.retrier, sink: r.sink, after: r.point.Checkpoint, events: []eventstore.ResolvedEvent{f.Event}}
		if err := s.do(ctx, ctx); err != nil {
			return err
		}
		if s.result.handled > 0 {
			r.recent.noteReplayed(&f)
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
