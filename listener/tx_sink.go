package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sort"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/txcontext"
)

// txWork passes events to the handler of NewTx or NewTxBatch, and returns how many it has handled. With an error these
// are the events before the one that has failed, or none if that is not known. It may stop early once isDue returns true.
type txWork[T any] func(ctx context.Context, tx T, events []eventstore.ResolvedEvent, calls *calls, isDue func() bool) (int, error)

// txSink is the sink of NewTx and NewTxBatch. It handles events and stores the checkpoint in one transaction.
type txSink[T any] struct {
	sinkBase
	tx   TxStore[T] // the same store
	work txWork[T]

	unsure *committed // the last transaction, if its commit has failed and may have taken effect all the same
}

// begin stores the checkpoint where the first run begins, unless that is the start of the stream. A transaction that
// finds no checkpoint gets the zero Checkpoint, which is Start. If Config.From is Start, the listener can continue
// from there. With any other From, it would look like a checkpoint that was moved back. With End, the next run and
// other processes must begin at the same event, and not at a later end.
//
// The end of an empty stream is At(0), because that is the same event as Start but not the zero Checkpoint. So a
// process that found no checkpoint in the store, and has subscribed at a later end, can see here that another process
// was first.
func (s *txSink[T]) begin(ctx context.Context, from eventstore.Checkpoint, start history.Point) error {
	if s.layout.partitions != 0 {
		return storeError{fmt.Errorf("the checkpoint %q was removed or replaced; restore it, or call Reset", s.name)}
	}
	if from.IsStart() {
		return nil
	}
	if start.Checkpoint.IsStart() {
		start.Checkpoint = eventstore.At(0)
	}
	var taken error
	err := s.change(ctx, func(_ T, at eventstore.Checkpoint) (history.Point, error) {
		taken = nil
		if at != eventstore.Start {
			taken = fmt.Errorf("%w: it is %q now", errCheckpointMoved, at)
			return history.Point{Checkpoint: at}, taken
		}
		return start, nil
	})
	switch {
	case taken != nil:
		return taken
	case err != nil:
		return wrapStoreError(fmt.Errorf("save the checkpoint %v: %w", start.Checkpoint, err))
	}
	return nil
}

// txContext returns the context for a transaction that the listener begins. A handler must not get it.
func (cfg *Config) txContext(ctx context.Context) context.Context {
	return txcontext.With(ctx, txcontext.Listener{IdleLimit: cfg.LeaseTTL, HoldsEvents: cfg.OnFailure.action == hold})
}

// change is TxStore.InTx for a checkpoint with an id.
func (s *txSink[T]) change(ctx context.Context, do func(tx T, at eventstore.Checkpoint) (history.Point, error)) error {
	var call storeCall
	isMoved := false
	err := s.tx.InTx(s.cfg.txContext(call.in(ctx)), s.name, func(tx T, at eventstore.Checkpoint) (_ eventstore.Checkpoint, err error) {
		call.saving, err = do(tx, at)
		isMoved = err == nil && call.saving.Checkpoint != at
		return call.saving.Checkpoint, err
	})
	if isMoved {
		s.ids.noteSave(ctx, s.name, &call, err)
	}
	return err
}

func (s *txSink[T]) replace(ctx context.Context, change func(eventstore.Checkpoint) (history.Point, error)) error {
	return s.change(ctx, func(_ T, at eventstore.Checkpoint) (history.Point, error) { return change(at) })
}

// batching asks for enough events for a transaction that has grown, because they are read before that is decided.
func (s *txSink[T]) batching() batching {
	return batching{maxEvents: s.txSize.doubled(), maxBytes: maxTxBytes / max(s.cfg.Partitions, 1), readsAhead: true}
}

// apply commits as many of the events as fit into a transaction. An experiment decides who is at fault for a failure: it
// tries again with fewer events, and blames one only if it fails alone while an empty transaction works.
func (s *txSink[T]) apply(
	ctx, deliveryCtx context.Context, expected eventstore.Checkpoint, events []eventstore.ResolvedEvent,
) (progress, error) {
	events = events[:min(len(events), s.txSize.events)]
	began := time.Now()
	p, good, err := s.commit(ctx, deliveryCtx, expected, events)
	if err == nil {
		s.txSize.adapt(p.events, time.Since(began))
	}
	for err != nil {
		s.txSize.events = 1
		if isStoreError(err) || finalError(ctx, err) != nil {
			return p, err
		}
		if len(events) == 1 {
			return p, s.confirm(ctx, expected, err)
		}
		s.noteFailure(err)
		events = events[:max(1, good)]
		p, good, err = s.commit(ctx, deliveryCtx, expected, events)
	}
	return p, nil
}

// confirm returns the failure of an event if an empty transaction works, and otherwise the error of the store.
func (s *txSink[T]) confirm(ctx context.Context, expected eventstore.Checkpoint, failure error) error {
	_, err := s.skipTo(ctx, expected, history.Point{Checkpoint: expected}, nil)
	switch {
	case err == nil:
		return failure
	case finalError(ctx, err) != nil:
		return err
	}
	return storeError{err}
}

// commit handles events in one transaction. If the handler fails for an event, good is the number of events before it.
func (s *txSink[T]) commit(
	ctx, deliveryCtx context.Context, expected eventstore.Checkpoint, events []eventstore.ResolvedEvent,
) (p progress, good int, err error) {
	p, err = s.inTx(ctx, expected, func(ctx context.Context, tx T, p *progress) (err error) {
		began := time.Now()
		isDue := func() bool { return deliveryCtx.Err() != nil || time.Since(began) >= s.txSize.time }
		if _, err := events[0].Checkpoint().Compare(p.point.Checkpoint); err != nil {
			return err // the checkpoint is that of another stream
		}
		// Another process may have handled the first events.
		first := sort.Search(len(events), func(i int) bool { return !isPassed(&events[i], p.point.Checkpoint) })
		if first < len(events) {
			p.handled, err = s.work(ctx, tx, events[first:], &s.calls, isDue)
		}
		p.events = first + p.handled
		if err != nil {
			good = p.events
		} else if p.handled > 0 {
			p.point = history.After(&events[p.events-1])
		}
		return err
	})
	return p, good, err
}

// guardTime limits how long a transaction waits for the server, because other writers may be waiting for its locks.
const guardTime = 2 * time.Second

func (s *txSink[T]) skipTo(ctx context.Context, expected eventstore.Checkpoint, to history.Point, guard guard) (progress, error) {
	return s.inTx(ctx, expected, func(ctx context.Context, _ T, p *progress) error {
		if guard != nil {
			ctx, cancel := context.WithTimeout(ctx, guardTime)
			defer cancel()
			if err := guard(ctx, p.point.Checkpoint); err != nil {
				return err
			}
		}
		p.events = 1
		if ordering.Before(p.point.Checkpoint, to.Checkpoint) { // otherwise another process was first
			p.point = to
		}
		return nil
	})
}

// commitHeld implements heldCommitter.
func (s *txSink[T]) commitHeld(ctx context.Context, c *heldChange) (progress, error) {
	p, err := s.inTx(ctx, c.after, func(ctx context.Context, tx T, p *progress) (err error) {
		if ordering.After(p.point.Checkpoint, c.after) {
			return fmt.Errorf("%w: it is %q now", errCheckpointMoved, p.point.Checkpoint)
		}
		if len(c.released) > 0 {
			began := time.Now()
			p.handled, err = s.work(ctx, tx, c.released, &s.calls, func() bool { return time.Since(began) >= s.txSize.time })
		}
		if err == nil {
			p.point, p.note = c.to, c.set(p.handled).note
		}
		return err
	})
	if err != nil && !isStoreError(err) && finalError(ctx, err) == nil {
		err = s.confirm(ctx, c.after, err)
	}
	return p, err
}

// inTx calls do in a transaction, with the stored checkpoint in p, and stores the checkpoint that do leaves there.
func (s *txSink[T]) inTx(
	ctx context.Context, expected eventstore.Checkpoint, do func(ctx context.Context, tx T, p *progress) error,
) (progress, error) {
	// When ctx ends, the transaction has handled events that would otherwise be handled again. The current event and
	// the commit need time, and drivers roll back when the context of a statement ends.
	longer, cancel := withGrace(ctx, lastSave)
	defer cancel()
	s.use.add(1)
	defer s.use.add(-1)
	var p progress
	var cause error
	var earlier, this *committed
	err := s.change(longer, func(tx T, at eventstore.Checkpoint) (history.Point, error) {
		if s.unsure != nil && s.unsure.at == at {
			earlier = s.unsure
		}
		s.unsure, this = nil, new(committed)
		p = progress{saved: true}
		p.point.Checkpoint, p.note = splitNote(at)
		cause = cmp.Or(s.layout.check(at), checkNotMovedBack(p.point.Checkpoint, expected), checkNote(p.note, s.holder.note()))
		if cause == nil {
			cause = do(context.WithValue(longer, committedKey{}, this), tx, &p)
		}
		this.at = withEpoch(withNote(p.point.Checkpoint, p.note), s.layout.last)
		return history.Point{Checkpoint: this.at, Mark: p.point.Mark}, cause
	})
	earlier.run(ctx, s.cfg.Logger, s.cfg.Name)
	err = explainTx(err, cause, this != nil)
	if err == nil {
		this.run(ctx, s.cfg.Logger, s.cfg.Name)
		return p, nil
	}
	if cause == nil && p.handled > 0 && isStoreError(err) {
		s.unsure = this
	}
	return progress{}, err
}

// errBadStore ends Run, because the store will refuse the transaction of every event.
var errBadStore = errors.New("transaction")

// explainTx returns the error of a transaction, given those of InTx and of its callback. Only an error that is no
// storeError and not final can count against an event.
func explainTx(err, cause error, wasCalled bool) error {
	isFromStore := func(target error) bool { return errors.Is(err, target) && !errors.Is(cause, target) }
	switch {
	case isFromStore(eventstore.ErrArgument):
		return fmt.Errorf("%w: %w", errBadStore, err)
	case isFromStore(ErrFenced):
		return wrapFenced(fmt.Errorf("transaction: %w", err))
	case isFromStore(ErrStoreUnavailable):
		return storeError{fmt.Errorf("transaction: %w", err)}
	case cause != nil:
		return cause // instead of the error that the store has made of it
	case errors.Is(err, ErrCommitRefused):
		return fmt.Errorf("transaction: %w", err)
	case err != nil:
		return storeError{fmt.Errorf("transaction: %w", err)}
	case !wasCalled:
		return fmt.Errorf("%w: InTx returned nil without calling its callback", errBadStore)
	}
	return nil
}

// save does nothing, because apply has stored the checkpoint.
func (*txSink[T]) save(context.Context, history.Point) error { return nil }

// withGrace returns a context that ends d after ctx, or with ctx if the reason is that the lease is lost.
func withGrace(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), errNoLease) || pause.For(longer, d) == nil {
			cancel(context.Cause(ctx))
		}
	})
	return longer, func() { stop(); cancel(context.Canceled) }
}
