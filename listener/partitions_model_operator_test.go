package listener_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// operate begins an operation unless another is running.
func (r *partitionRun) operate(name string, p *modelInstance, operation func(context.Context, *modelInstance) error) {
	if !r.isOperating.CompareAndSwap(false, true) {
		return
	}
	r.background.Go(func() {
		defer r.isOperating.Store(false)
		ctx, cancel := context.WithTimeout(r.t.Context(), 3*modelTTL)
		defer cancel()
		r.record("%s of %s begins", name, p.name)
		r.record("%s of %s has returned %v", name, p.name, operation(ctx, p))
	})
}

func (r *partitionRun) setPause(pause *modelPause) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pause = pause
}

func (r *partitionRun) pauseAndResume(ctx context.Context, p *modelInstance) error {
	pause := &modelPause{p, time.Now()}
	_, err := p.Pause(ctx)
	if err == nil {
		r.record("%s has paused", p.name)
		r.setPause(pause)
		time.Sleep(3 * time.Second)
		r.setPause(nil)
	}
	return errors.Join(err, p.Resume(ctx))
}

func (r *partitionRun) replay(ctx context.Context, p *modelInstance) error {
	if !r.skips() {
		return nil
	}
	_, err := p.ReplayFailed(ctx)
	r.backUp() // an older backup would lose the replayed events, as ReplayFailed warns
	return err
}

func deleteRows(_ context.Context, tx *txData) error {
	clear(tx.values)
	return nil
}

// reset calls Reset, whose function can fail and whose process can die.
func (r *partitionRun) reset(ctx context.Context, p *modelInstance) error {
	if !r.hasTransactions() {
		return nil
	}
	startedAt, outcome := time.Now(), r.luck.intN(6)
	r.isResetting.Store(true)
	err := listener.Reset(ctx, p.Listener, func(ctx context.Context, tx *txData) error {
		time.Sleep(time.Duration(r.luck.intN(1000)) * time.Millisecond)
		_ = deleteRows(ctx, tx)
		switch outcome {
		case 0:
			return p.kill()
		case 1, 2:
			return errors.New("a table is missing")
		}
		return nil
	})
	r.isResetting.Store(false)
	wasAway := p.isDead.Load() || p.wasDelayedSince(startedAt)
	if err != nil && wasAway {
		r.mayNeedReset.Store(true)
	}
	if r.skips() { // an older backup has passed events whose records are now obsolete
		r.backUp()
	}
	return err
}

func (r *partitionRun) backUp() {
	r.record("backup")
	r.db.between(func() {
		r.backup = r.db.data
		r.isBackupOfReset = r.isResetting.Load()
	})
}

// restore replaces the rows and all checkpoints, as a failover to a replica does.
func (r *partitionRun) restore() {
	mayRemoveRecords := r.skips() && r.isOperating.Load()
	if !r.hasTransactions() || mayRemoveRecords {
		return
	}
	r.record("restore")
	r.db.between(func() {
		r.recordLoss(r.db.data.values)
		isWhole := firstEpoch(r.db.data.checkpoints["l"]) == 0
		r.wasRestoredWhole = r.wasRestoredWhole || isWhole
		r.db.restores.Add(1)
		r.db.data = r.backup

		// A split that is under way goes on in the restored data. If that has partitions, it overwrites their checkpoints.
		mayOverwrite := isWhole && firstEpoch(r.backup.checkpoints["l"]) > 0
		if r.isBackupOfReset || mayOverwrite {
			r.mayNeedReset.Store(true)
		}
	})
	for _, p := range r.instances { // their membership records are gone too, so they cannot know of a pause
		p.recordDelay(0)
	}
}

// firstEpoch returns the epoch in the checkpoint of a partition, the first one in that of a listener, or 0.
func firstEpoch(at eventstore.Checkpoint) (epoch int) {
	_, text, _ := strings.Cut(at.String(), " epoch")
	_, _ = fmt.Sscanf(strings.TrimPrefix(text, "s"), " %d", &epoch)
	return epoch
}

// hasBrokenSplit reports whether a restore has undone the first half of a split. Those partitions stop, and ask for a reset.
func (r *partitionRun) hasBrokenSplit() (isBroken bool) {
	r.db.between(func() {
		stored := r.db.data.checkpoints
		isBroken = r.wasRestoredWhole && firstEpoch(stored["l/partition-0"]) < firstEpoch(stored["l"])
	})
	return isBroken
}
