package listener

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// PatchConfig selects the events that [Listener.RunPatch] processes. The zero value selects all events up to the
// listener's checkpoint.
type PatchConfig struct {
	// Name makes the patch resumable by saving its progress in the listener's store. After an interruption or a
	// restart, the next RunPatch with the same name continues where this one left off. By default the progress is not
	// saved.
	Name string
	// From is where the patch begins. Default: Start.
	From eventstore.Checkpoint
	// Until is where the patch ends: After(41) includes event 41, and At(41) does not. End means the end of the stream
	// at the time the patch starts. Default: the listener's checkpoint, which is loaded from the store if the listener
	// is not running. With partitions, each has its own.
	//
	// If the listener follows an index, the patch reads events that are not indexed yet from the log. That is
	// impossible for a user-defined index, so there End means the end of the index, and the patch fails if its range
	// includes later events of the log.
	Until eventstore.Checkpoint
}

// Patch is shorthand for [Listener.RunPatch] with a range and no name. If until is Start and the listener has never
// run, the patch ends at the stored checkpoint. This lets you pass Status().Checkpoint, which is only Config.From
// before the first Run.
func (l *Listener) Patch(ctx context.Context, from, until eventstore.Checkpoint, h Handler) (eventstore.Checkpoint, error) {
	isEmpty := until.IsStart() && l.parts == nil && l.tracker.snapshot().hasSubscribed
	if isEmpty && h != nil {
		return from, nil
	}
	return l.RunPatch(ctx, PatchConfig{From: from, Until: until}, h)
}

// RunPatch calls h for a range of stored events, for example to correct what a bug in the regular handler wrote. It
// calls h on the caller's goroutine, one event at a time, and retries failures according to [Config.OnFailure].
//
// RunPatch works in any state and does not need the lease. The listener is paused during the patch and then resumes
// from its own checkpoint, which the patch does not change. Concurrent patches run one after the other. The listener's
// handler must not call RunPatch.
//
// RunPatch returns the checkpoint after the last event that h handled, even with an error. If ctx is done, it returns
// the context's error after the current event. To continue after an error, pass that checkpoint as From, or name the
// patch and repeat the call.
//
// With [PatchConfig.Name], the progress is saved as often as a listener's checkpoint, so after a crash h receives the
// events since the last save again. A resumed patch keeps the range of the first call, even if the listener has
// advanced since. On completion the progress is removed, and the next call with that name starts a new patch. Run a
// named patch in only one instance.
func (l *Listener) RunPatch(ctx context.Context, cfg PatchConfig, h Handler) (eventstore.Checkpoint, error) {
	if h == nil {
		return cfg.From, l.cfg.invalid("the handler is nil")
	}
	p := patch{settings: l.settings, retrier: l.retrier, sinks: l.sinks, name: cfg.Name, at: cfg.From, until: cfg.Until, savedAt: time.Now()}
	err := l.pauser.whilePaused(ctx, func(ctx context.Context) error {
		checkpoint, err := l.pauser.waitUntilPaused(ctx)
		if err != nil {
			return err
		}
		if l.parts == nil || !cfg.Until.IsStart() {
			return p.run(ctx, checkpoint, h)
		}
		stored, err := l.storedCheckpoints(ctx)
		if err != nil {
			return err
		}
		for _, at := range stored {
			checkpoint = ordering.Later(checkpoint, at)
		}
		return p.run(ctx, checkpoint, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			number := l.partitionFor(e)
			if number == noPartition || !isPassed(&e, stored[number]) {
				return nil
			}
			return h(ctx, e)
		})
	})
	if err != nil {
		return p.at, fmt.Errorf("listener %q: patch: %w", l.cfg.Name, err)
	}
	return p.at, nil
}

// patch is the state of one call of RunPatch.
//
// With a name, the store has two more checkpoints: the progress, and the end of the range. Both may be missing:
//
//	neither       no such patch was begun, or it is complete
//	only the end  no progress was saved yet
//	both          the patch was interrupted
//	only progress the patch is complete, and its progress must still be removed
type patch struct {
	*settings
	retrier   *retrier
	sinks     *sinks
	name      string                // "" if the progress is not saved
	at, until eventstore.Checkpoint // at is after the last event that was handled
	mark      history.Mark          // of at
	unsaved   int                   // events handled since the progress was saved
	savedAt   time.Time
}

func (p *patch) progressName() string { return p.cfg.Name + "/patch/" + p.name }
func (p *patch) untilName() string    { return p.cfg.Name + "/patch-until/" + p.name }

// run handles the events of the range. checkpoint is that of the listener.
func (p *patch) run(ctx context.Context, checkpoint eventstore.Checkpoint, h Handler) error {
	saving, cancel := withGrace(ctx, lastSave) // the progress must be saved although ctx has ended
	defer cancel()
	isBegun, isComplete, err := p.load(ctx)
	switch {
	case err != nil:
		return err
	case isComplete:
		return p.remove(saving, p.progressName())
	case !isBegun:
		isEmpty, err := p.findEnd(ctx, checkpoint)
		if isEmpty || err != nil {
			return err
		}
		if err := p.checkPatchable(ctx, p.at, p.until); err != nil {
			return err
		}
		if err := p.save(ctx, p.untilName(), history.Point{Checkpoint: p.until}); err != nil {
			return err
		}
	}
	err = p.handleRange(ctx, saving, h)
	err = errors.Join(err, p.saveProgress(saving))
	if err != nil {
		return err
	}
	// In this order a crash in between does not begin the patch again.
	if err := p.remove(saving, p.untilName()); err != nil {
		return err
	}
	return p.remove(saving, p.progressName())
}

// load continues an interrupted patch, if there is one with this name.
func (p *patch) load(ctx context.Context) (isBegun, isComplete bool, err error) {
	if p.name == "" {
		return false, false, nil
	}
	load := func(name string) (at history.Point, err error) {
		at, err = p.sinks.ids.load(ctx, p.cfg.Store, name)
		if err != nil && !errors.Is(err, ErrNoCheckpoint) {
			return at, fmt.Errorf("load the progress of %q: %w", p.name, err)
		}
		return at, nil
	}
	end, err := load(p.untilName())
	if err != nil {
		return false, false, err
	}
	until := end.Checkpoint
	at, err := load(p.progressName())
	isNew := until.IsStart() && at.Checkpoint.IsStart()
	if err != nil || isNew {
		return false, false, err
	}
	if !at.Checkpoint.IsStart() {
		p.at, p.mark = at.Checkpoint, at.Mark
	}
	if until.IsStart() {
		return true, true, nil
	}
	if err := p.checkStored(ctx, p.cfg.Stream, p.progressName(), at); err != nil {
		return false, false, err
	}
	p.until = until
	p.cfg.Logger.InfoContext(ctx, "resuming a listener's patch", slog.String("listener", p.cfg.Name),
		slog.String("patch", p.name), slog.String("from", p.at.String()), slog.String("until", until.String()))
	return true, false, nil
}

// findEnd sets the end of the range. It reports whether the range has no events.
func (p *patch) findEnd(ctx context.Context, checkpoint eventstore.Checkpoint) (isEmpty bool, err error) {
	switch {
	case p.until.IsEnd():
		p.until, err = p.endOfPatch(ctx)
		if err != nil {
			return false, err
		}
	case p.until.IsStart():
		p.until = checkpoint
		if checkpoint == p.cfg.From {
			p.cfg.Logger.InfoContext(ctx, "a patch has no events, because the listener has handled none",
				slog.String("listener", p.cfg.Name), slog.String("patch", p.name))
			return true, nil
		}
	}
	c, err := p.at.Compare(p.until)
	return c >= 0 || p.at.IsEnd(), err
}

// handleRange handles the events of the range until ctx ends. saving is the context for saves of the progress.
func (p *patch) handleRange(ctx, saving context.Context, h Handler) error {
	to := p.sinks.forPatch(h)
	for e, err := range p.stream(ctx, p.at, p.until) {
		if err != nil {
			return err
		}
		if err := p.historyOf(p.cfg.Stream).CheckEpoch(ctx, &p.mark, &e); err != nil {
			return err
		}
		c, err := e.Checkpoint().Compare(p.until)
		if err != nil {
			return err
		}
		if c > 0 {
			p.at = p.until
			return nil
		}
		if !p.isOwnFailure(&e) {
			s := step{retrier: p.retrier, sink: to, events: []eventstore.ResolvedEvent{e}, mustNotSkip: p.cfg.OnFailure.action == hold}
			if err := s.do(ctx, ctx); err != nil {
				return err
			}
		}
		p.at, p.mark = e.Checkpoint(), history.After(&e).Mark
		p.unsaved++
		if c == 0 {
			return nil
		}
		since := time.Since(p.savedAt)
		hasEnough := p.unsaved >= p.cfg.SaveEvery && since >= p.savePause()
		if hasEnough || since >= p.cfg.SaveAfter {
			if err := p.saveProgress(saving); err != nil {
				return err
			}
		}
	}
	return nil
}

// saveProgress saves where the patch is, unless no event was handled since the last call.
func (p *patch) saveProgress(ctx context.Context) error {
	if p.unsaved == 0 {
		return nil
	}
	p.unsaved, p.savedAt = 0, time.Now()
	return p.save(ctx, p.progressName(), history.Point{Checkpoint: p.at, Mark: p.mark})
}

func (p *patch) save(ctx context.Context, name string, at history.Point) error {
	return p.change(ctx, func() error { return p.sinks.ids.save(ctx, p.cfg.Store, name, at) })
}

// remove removes a checkpoint. In a store that cannot do that, the checkpoint becomes Start, which means the same here.
func (p *patch) remove(ctx context.Context, name string) error {
	return p.change(ctx, func() error {
		if s, ok := p.cfg.Store.(Remover); ok {
			return s.Remove(ctx, name)
		}
		return p.cfg.Store.Save(ctx, name, eventstore.Start)
	})
}

// change changes the progress of a patch that has a name, and tries again until the store works.
func (p *patch) change(ctx context.Context, f func() error) error {
	if p.name == "" {
		return nil
	}
	return p.retrier.untilStoreWorks(ctx, ctx, func() error {
		if err := f(); err != nil {
			return wrapStoreError(fmt.Errorf("save the progress of %q: %w", p.name, err))
		}
		return nil
	})
}

// stream returns the events that the listener follows, at least up to until or the current end of the stream. A stream
// that does not exist has no events.
func (s *settings) stream(ctx context.Context, from, until eventstore.Checkpoint) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for e, err := range s.readUntil(ctx, from, until, s.pageOptions()) {
			switch {
			case errors.Is(err, eventstore.ErrStreamNotFound) && s.cfg.Stream != eventstore.AllStreams: // there an index is missing
				return
			case err == nil && ctx.Err() != nil: // the events of a page are returned even if ctx has ended
				yield(eventstore.ResolvedEvent{}, pause.ContextError(ctx, nil))
				return
			case err == nil && !filters.Matches(s.filter, &e):
				continue
			}
			picked := true
			if err == nil {
				filters.Unresolve(s.filter, &e)
				picked, err = s.isPicked(e)
			}
			if (picked || err != nil) && !yield(e, err) {
				return
			}
		}
	}
}
