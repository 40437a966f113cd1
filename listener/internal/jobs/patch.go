package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/cursor"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/handler"
	"github.com/goeventstore/eventstore/listener/internal/runner"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// PatchConfig is the internal copy of listener.PatchConfig, which documents the fields.
type PatchConfig struct {
	Name  string
	From  eventstore.Checkpoint
	Until eventstore.Checkpoint
}

// patch holds the state of one call of Listener.RunPatch, which passes a range of past events to a separate handler.
//
// A patch with a name can be resumed, so it saves two positions in the checkpoint store: where to stop, and how far it
// has got. Which of them exist shows what became of the previous call:
//
//	neither             there was none, or it completed
//	only where to stop  it was interrupted before it saved any progress
//	both                it was interrupted later
//	only how far        it handled all events, but did not finish cleaning up
type patch struct {
	Listener
	cfg    *settings.Settings
	job    *runner.Job
	name   string // "" if the progress is not saved
	cursor cursor.Cursor
	until  eventstore.Checkpoint // the end of the range

	upTo []eventstore.Checkpoint // where the range ends in each partition; nil if it ends at until in all
}

func newPatch(l Listener, cfg PatchConfig, h handler.Handler) *patch {
	p := &patch{Listener: l, cfg: l.Settings, name: cfg.Name, until: checkpoints.WithoutSuffix(cfg.Until)}
	p.job = l.Head.NewPatch(h, p.saveBeforeRetry)

	from := history.Point{Checkpoint: checkpoints.WithoutSuffix(cfg.From)}
	schedule := cursor.Schedule{Events: p.cfg.SaveEvery, Pause: p.cfg.SavePause(), After: p.cfg.SaveAfter}
	p.cursor = cursor.New(from, schedule, p.write)
	return p
}

// at returns the position after the last handled event.
func (p *patch) at() eventstore.Checkpoint { return p.cursor.Point().Checkpoint }

func (p *patch) progressName() string { return p.cfg.Name + "/patch/" + p.name }

func (p *patch) untilName() string { return p.cfg.Name + "/patch-until/" + p.name }

// selects reports whether the handler of the patch gets an event of the range.
func (p *patch) selects(e *eventstore.ResolvedEvent) (bool, error) {
	if p.upTo == nil {
		return p.cfg.Wants(e)
	}
	number, err := p.cfg.PartitionFor(e)
	return number != settings.NoPartition && eventinfo.IsPassed(e, p.upTo[number]), err
}

// run implements Listener.RunPatch. If an earlier call saved its progress, run resumes from there.
func (p *patch) run(ctx context.Context, checkpoint eventstore.Checkpoint) error {
	saving, cancel := timing.WithGrace(ctx, timing.LastSave) // the progress must be saved even if ctx is done
	defer cancel()

	err := p.awaitFollower(ctx, checkpoint)
	if err != nil {
		return err
	}

	isStarted, isComplete, err := p.load(ctx)
	switch {
	case err != nil:
		return err
	case isComplete:
		return p.remove(saving, p.progressName())
	case !isStarted:
		isEmpty, err := p.findEnd(ctx, checkpoint)
		if isEmpty || err != nil {
			return err
		}
		// Make sure that we can read up to the end position before we save it. Otherwise every later call would load
		// the same unreachable position and fail.
		err = p.checkPatchable(ctx, p.at(), p.until)
		if err != nil {
			return err
		}
		until := states.Plain(history.Point{Checkpoint: p.until})
		err = p.change(ctx, func() error { return p.StateStore.Save(ctx, p.cfg.Store, p.untilName(), until) })
		if err != nil {
			return err
		}
	}

	erasure.Announce() // the listener may have handled an erasure in another process
	err = p.handleRange(ctx, saving)
	if err != nil {
		return err
	}

	// The job is done, so delete its saved end position first and its progress second. Otherwise a crash in between
	// would leave a job with no progress, and the next call would handle all its events again.
	err = p.remove(saving, p.untilName())
	if err != nil {
		return err
	}
	return p.remove(saving, p.progressName())
}

// load reads the saved state of an interrupted reprocessing job, so that the job can resume. isComplete is true if the
// job has handled all its events, and only the cleanup remains.
func (p *patch) load(ctx context.Context) (isStarted, isComplete bool, err error) {
	if p.name == "" {
		return false, false, nil
	}

	load := func(name string) (history.Point, error) {
		e, err := p.StateStore.Load(ctx, p.cfg.Store, name)
		if err != nil && !errors.Is(err, errkind.ErrNoCheckpoint) {
			return history.Point{}, fmt.Errorf("load the progress of %q: %w", p.name, err)
		}
		return e.Point(), nil
	}
	end, err := load(p.untilName())
	if err != nil {
		return false, false, err
	}
	until := end.Checkpoint
	// Earlier releases stored an end of the wrong kind, and then handled no event. Begin such a patch anew.
	if misfit := ordering.Check(p.cfg.Stream, "Until", until); misfit != nil {
		return false, false, nil //nolint:nilerr // see above
	}

	at, err := load(p.progressName())
	isNew := until.IsStart() && at.Checkpoint.IsStart()
	if err != nil || isNew {
		return false, false, err
	}

	if !at.Checkpoint.IsStart() {
		p.cursor.MoveTo(at)
	}
	if until.IsStart() {
		return true, true, nil
	}

	err = checkStored(ctx, p.cfg, p.cfg.Stream, p.progressName(), at)
	if err != nil {
		return false, false, err
	}
	p.until = until
	p.cfg.Logger.InfoContext(ctx, "resuming a listener's patch", slog.String("listener", p.cfg.Name),
		slog.String("patch", p.name), slog.String("from", p.at().String()), slog.String("until", until.String()))
	return true, false, nil
}

// findEnd decides where reprocessing stops, and stores that position in p.until. The default is the listener's
// checkpoint. isEmpty is true if that leaves no events to reprocess.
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

	return !ordering.Before(p.at(), p.until), nil
}

// handleRange passes the remaining events of the range to the handler, until ctx is done. It saves the progress
// periodically and at the end, using the second context, which outlives ctx.
func (p *patch) handleRange(ctx, saving context.Context) error {
	for e, err := range p.readRange(ctx, p.at(), p.until) {
		isLast := false
		if err == nil {
			isLast, err = p.handleNext(ctx, &e)
		}
		if isLast || err != nil {
			return errors.Join(err, p.saveProgress(saving))
		}

		if p.cursor.IsDue(false) {
			err = p.saveProgress(saving)
			if err != nil {
				return err
			}
		}
	}

	gap, err := p.cfg.History(p.cfg.Stream).GapAt(ctx, p.at()) // the read has ended before the range
	return errors.Join(cmp.Or(err, p.checkGap(gap)), p.saveProgress(saving))
}

// handleNext passes an event to the handler if the patch selects it, and reports whether the range ends with it.
func (p *patch) handleNext(ctx context.Context, e *eventstore.ResolvedEvent) (isLast bool, _ error) {
	before := p.cursor.Point()
	err := p.cfg.History(p.cfg.Stream).CheckEpoch(ctx, &before.Fingerprint, e)
	if err != nil {
		return false, err
	}

	order, err := e.Checkpoint().Compare(p.until)
	err = cmp.Or(err, p.checkGap(history.GapBefore(before.Checkpoint, e.Original().Number)))
	if err != nil {
		return false, err
	}
	if order > 0 {
		p.cursor.MoveTo(history.Point{Checkpoint: p.until, Fingerprint: before.Fingerprint})
		return true, nil
	}

	isSelected, err := p.selects(e)
	if err == nil && isSelected {
		_, _, err = p.job.Handle(ctx, eventstore.Start, *e)
	}
	if err != nil {
		return false, err
	}

	p.cursor.Advance(history.After(e), 1)
	return order == 0, nil
}

// checkGap returns an error if a gap after our position, which may be nil, has taken events of the range.
func (p *patch) checkGap(gap *history.Gap) error {
	if gap == nil || !p.cfg.EndsAtGaps() || ordering.Before(p.until, eventstore.After(gap.First)) {
		return nil
	}
	return fmt.Errorf("%w; patch from %q under another name, or set Config.AllowTruncated if the patch can do without them",
		gap, gap.Next())
}

func (p *patch) saveProgress(ctx context.Context) error {
	return p.change(ctx, func() error { return p.cursor.Save(ctx) })
}

// saveBeforeRetry saves our progress ahead of a retry delay, if the next periodic save would fall within that delay. It
// ignores errors, so that a failing store cannot block the retry. A later save reports them.
func (p *patch) saveBeforeRetry(ctx context.Context, wait time.Duration) {
	if p.name != "" && p.cursor.IsDueWithin(wait) {
		_ = p.cursor.SaveDuring(ctx, wait)
	}
}

func (p *patch) write(ctx context.Context, at history.Point) error {
	return p.StateStore.Save(ctx, p.cfg.Store, p.progressName(), states.Plain(at))
}

// remove deletes the named checkpoint. If the store cannot delete, it saves a zero checkpoint, which counts as missing.
func (p *patch) remove(ctx context.Context, name string) error {
	return p.change(ctx, func() error { return p.StateStore.Remove(ctx, name) })
}

// change runs f, which writes this job's progress to the store, and retries temporary errors. It does nothing for a job
// without a name, because such a job cannot be resumed.
func (p *patch) change(ctx context.Context, f func() error) error {
	if p.name == "" {
		return nil
	}
	return p.Head.UntilStoreWorks(ctx, func() error {
		err := f()
		if err != nil {
			return errkind.FromStore(fmt.Errorf("save the progress of %q: %w", p.name, err))
		}
		return nil
	})
}
