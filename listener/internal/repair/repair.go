// Package repair rebuilds the rows of single streams while the listener runs, for listener.Verify and listener.Repair.
//
// It rests on one fact: while the checkpoint is locked, the rows of a stream should be the result of its events up to
// that checkpoint. rebuild.go uses that fact, and rejects the streams for which it does not hold.
//
//   - It never changes the stored state, and needs no lease.
//   - Everything that one transaction relies on was read through one connection, from a node that has reached the
//     checkpoint.
//   - An event counts as applied only if $all is known to show it.
//   - The rebuild of one stream holds the lock for at most a second.
package repair

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/handler"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// Model is a read model in which each stream has its own rows.
type Model[T any] struct {
	Settings   *settings.Settings
	StateStore *states.StateStore
	Store      states.TxStore[T]
	Handler    *handler.Caller
	Read       func(ctx context.Context, tx T, stream string) (string, error)
	Delete     func(ctx context.Context, tx T, stream string) error
}

// Difference has the rows of a stream as they were stored and as they were rebuilt. It mirrors listener.Difference.
type Difference struct {
	Stream          string
	Stored, Rebuilt string
}

// Unsupported says why a configuration would make a repair inexact, or returns "".
func Unsupported(cfg *settings.Settings) string {
	switch {
	case cfg.Stream != eventstore.AllStreams:
		return fmt.Sprintf("the listener must follow %s, not %q, "+
			"because only a checkpoint in the log shows which events of a stream are applied", eventstore.AllStreams, cfg.Stream)
	case len(filters.CategoriesOf(cfg.Filter)) != 1:
		return "Config.Where must be exactly one eventstore.Category, " +
			"because rebuilding one stream could undo what another kind has written"
	case !cfg.HasDefaultKey:
		return "Config.Key must not be set, because it means that several streams change the same rows"
	case !cfg.From.IsStart():
		return fmt.Sprintf("Config.From must be Start, not %q, "+
			"because the rows would get events that the listener never applies", cfg.From)
	}
	return ""
}

// job is the state of one call of Verify or Repair.
type job[T any] struct {
	Model[T]
	commits bool // true for Repair; Verify rolls each transaction back
	streams *streamList
	scan    *scan // cached reads of the log; nil before the first attempt and after a failed one
}

// rejection is an error that concerns only one stream, so the job reports it and continues with the next stream.
type rejection struct{ error }

func (r rejection) Unwrap() error { return r.error }

// isRejection reports whether an error concerns just one stream, so that we can go on with the next. A database failure
// affects all streams, so it never counts, even if it reached us through a user's callback.
func isRejection(err error) bool { return errors.As(err, new(rejection)) && !errkind.IsStoreError(err) }

// Repair implements listener.Repair.
func Repair[T any](ctx context.Context, m Model[T], streams []string) error {
	j := &job[T]{Model: m, commits: true, streams: newStreamList(streams)}
	var errs []error
	for i, stream := range streams {
		_, err := j.rebuild(ctx, stream)
		if err == nil {
			continue
		}
		if !isRejection(err) {
			stop := fmt.Errorf("listener %q: repair: stopped at %q, which is stream %d of %d: %w",
				m.Settings.Name, stream, i+1, len(streams), err)
			return errors.Join(append(errs, stop)...)
		}
		errs = append(errs, fmt.Errorf("listener %q: repair %q: %w", m.Settings.Name, stream, err))
	}
	return errors.Join(errs...)
}

// withScan runs the callback, and retries it for up to timing.FollowerLag after a temporary failure, such as a failover
// or a lagging replica. The callback must be idempotent.
func (j *job[T]) withScan(ctx context.Context, attempt func(*scan) error) error {
	backoff := pause.Doubling(timing.FirstPoll, timing.FollowerPoll)
	var giveUpAt time.Time
	for {
		var err error
		// Reuse what we have read from the server so far, unless we have reconnected, perhaps to another node.
		if j.scan == nil || j.scan.checkConnection() != nil {
			j.scan, err = newScan(ctx, j.Settings, j.StateStore)
		}
		if err == nil {
			err = attempt(j.scan)
		}
		if err == nil || isRejection(err) {
			return err
		}

		j.scan = nil
		if giveUpAt.IsZero() {
			giveUpAt = time.Now().Add(timing.FollowerLag)
		}
		isPermanent := errkind.IsPermanent(err) || errkind.IsOtherHistory(err) || errors.Is(err, errkind.ErrNoCheckpoint)
		if isPermanent || time.Now().After(giveUpAt) {
			return err
		}
		waitErr := pause.For(ctx, backoff.NextBackOff())
		if waitErr != nil {
			return pause.ContextError(ctx, err)
		}
	}
}
