package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// errCheckpointMoved ends followOnce when another process or a failover of the store has moved the checkpoint back. The
// listener then continues from there.
var errCheckpointMoved = errors.New("a failover of the store or another process has moved the checkpoint")

// checkNotMovedBack returns errCheckpointMoved if the checkpoint in the store is before the expected one.
func checkNotMovedBack(at, expected eventstore.Checkpoint) error {
	c, err := at.Compare(expected)
	if err == nil && c < 0 {
		err = fmt.Errorf("%w back from %q to %q", errCheckpointMoved, expected, at)
	}
	return err
}

// checkNote returns errCheckpointMoved if the checkpoint in the store names other held events than expected.
func checkNote(note, expected string) error {
	if note != expected {
		return fmt.Errorf("%w: its held events are %q instead of %q", errCheckpointMoved, note, expected)
	}
	return nil
}

// lastSaved is the last checkpoint that a run has loaded or saved. If the store has an older one, it has lost its last
// commits, and probably the rows of those events too.
type lastSaved struct {
	*settings
	layout layout
	store  Store
	holder *holder
	at     atomic.Pointer[eventstore.Checkpoint] // nil while there is none to compare with

	// Only the goroutine of the run uses these fields:
	hasSaved, forgetsSaves bool
}

func (s *lastSaved) set(at eventstore.Checkpoint) { s.at.Store(&at) }

// noteSave is called after Store.Save. It reads the first save back, because a store may ignore saves and derive its
// checkpoint from the read model. The listener would then go back forever.
func (s *lastSaved) noteSave(ctx context.Context, at eventstore.Checkpoint) {
	if s.forgetsSaves {
		return
	}
	s.set(at)
	if !s.hasSaved {
		s.hasSaved = true
		s.forgetsSaves = errors.Is(s.check(ctx), errCheckpointMoved)
	}
	if s.forgetsSaves {
		s.at.Store(nil)
		s.cfg.Logger.InfoContext(ctx, "the listener's store does not return the checkpoint that was saved, "+
			"so the listener cannot notice if the store loses data", slog.String("listener", s.cfg.Name))
	}
}

// check returns errCheckpointMoved if the store has an older checkpoint.
func (s *lastSaved) check(ctx context.Context) error {
	expected := s.at.Load() // first, because a save may happen during the call
	if expected == nil {
		return nil
	}
	note := s.holder.storedNote.Load()
	at, err := s.store.Load(bookkeeping.Mark(ctx), s.checkpointName())
	switch {
	case errors.Is(err, ErrNoCheckpoint):
		at = s.cfg.From
	case err != nil:
		return wrapStoreError(fmt.Errorf("load the checkpoint: %w", err))
	}
	moved := s.layout.check(at)
	at, storedNote := splitNote(at)
	switch {
	case moved != nil:
	case ordering.Before(at, *expected):
		moved = checkNotMovedBack(at, *expected)
	case note != nil && storedNote != *note && note == s.holder.storedNote.Load(): // handling held events changes only the note
		moved = checkNote(storedNote, *note)
	default:
		return nil
	}
	lease, isLeased := s.store.(Lease)
	if isLeased { // the checkpoint may be that of another instance
		err := lease.Renew(bookkeeping.Mark(ctx))
		if errors.Is(err, ErrFenced) {
			return wrapFenced(err)
		}
	}
	return moved
}

// watch repeats check, so that an idle listener notices it too. It returns errCheckpointMoved, or nil when ctx ends. If the
// store has lost the lease as well, it returns errNoLease, because an idle partition does not renew and would never find out. Saves
// and renewals report other errors of the store.
func (s *lastSaved) watch(ctx context.Context, every time.Duration) error {
	for pause.For(ctx, every) == nil {
		err := invoke.Handler(func() error { return s.check(ctx) })
		if errors.Is(err, errCheckpointMoved) || errors.Is(err, errNoLease) {
			return err
		}
	}
	return nil
}
