package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/subscription"
)

// ErrBeyondEnd means that the checkpoint is past the last event of the stream. It is the same value as
// [subscription.ErrBeyondEnd]. See [BeyondEndError].
var ErrBeyondEnd = subscription.ErrBeyondEnd

// BeyondEndError is returned by [Listener.Run] when the checkpoint is past the last event of the stream, which happens
// when the database was replaced or restored from a backup. The listener stops, because it would otherwise skip new
// events up to the checkpoint. Check the read model, which may reflect events that no longer exist, and then correct or
// delete the checkpoint.
type BeyondEndError struct {
	Checkpoint eventstore.Checkpoint
	End        eventstore.Checkpoint // after the last event; Start if the stream has none
}

// Error describes both checkpoints and how to recover.
func (e *BeyondEndError) Error() string {
	end := "the stream has no events"
	if !e.End.IsStart() {
		end = fmt.Sprintf("the stream ends %v", e.End)
	}
	return fmt.Sprintf("%v: the checkpoint is %v, and %s; if the database was replaced or restored, correct the read model, "+
		"save a checkpoint within the stream and run the listener again", ErrBeyondEnd, e.Checkpoint, end)
}

// Is reports whether target is ErrBeyondEnd.
func (e *BeyondEndError) Is(target error) bool { return target == ErrBeyondEnd }

// changedError adds what to do to eventstore.ErrHistoryChanged. name is that of the checkpoint.
func changedError(err error, name string) error {
	if errors.Is(err, history.ErrStartedOver) {
		return fmt.Errorf("%w; to handle no event twice, empty the read model, save eventstore.Start as %q with Store.Save, "+
			"and run the listener again", err, name)
	}
	return fmt.Errorf("%w; the database was restored or replaced, or events were lost in a failover: correct the read model, "+
		"save a checkpoint from before the change as %q with Store.Save, and run the listener again; "+
		"after a copy to another server, save the result of \"eventstore translate\" instead", err, name)
}

// isOtherHistory reports whether an error says that the checkpoint does not belong to the events of the server.
func isOtherHistory(err error) bool {
	return errors.Is(err, ErrBeyondEnd) || errors.Is(err, eventstore.ErrHistoryChanged)
}

// historyOf returns a stream for package history.
func (s *settings) historyOf(stream string) history.Stream {
	return history.Stream{Client: s.client, Name: stream, Options: s.cfg.CallOptions}
}

// checkStored returns eventstore.ErrHistoryChanged or a *BeyondEndError unless a patch or a replay may continue at a
// point that it has stored under this name.
func (s *settings) checkStored(ctx context.Context, stream, name string, p history.Point) error {
	verdict, err := s.historyOf(stream).Check(ctx, p.Mark)
	switch verdict {
	case history.Changed:
		return changedError(err, name)
	case history.Unreached:
		end, err := s.endOf(ctx, stream)
		return cmp.Or(err, error(&BeyondEndError{Checkpoint: p.Checkpoint, End: end}))
	default:
		return err
	}
}

// pastEndError ends followOnce when the checkpoint is past the end of the stream. Config.From is allowed to be past
// the end: then the listener waits until the stream has got there.
type pastEndError struct {
	checkpoint  eventstore.Checkpoint
	wasCaughtUp bool // the listener had caught up, so the checkpoint was not past the end before
}

func (pastEndError) Error() string { return ErrBeyondEnd.Error() }

// A follower of a cluster may not have the latest events yet. So the end of the stream is read again for a while
// before Run returns.
const (
	pastEndTimeout  = 10 * time.Second
	pastEndInterval = time.Second
)

// recheckPastEnd waits and returns true if err is a pastEndError, so that the caller subscribes again. It returns an
// error when the checkpoint was past the end for pastEndTimeout. pastEndSince is the time of the first such check. It
// is zero while the checkpoint is not past the end.
func (f *follower) recheckPastEnd(ctx context.Context, err error, pastEndSince *time.Time) (again bool, ended error) {
	var pastEnd pastEndError
	if !errors.As(err, &pastEnd) {
		*pastEndSince = time.Time{}
		return false, err
	}
	end, err := f.endOf(ctx, f.cfg.Stream)
	if err != nil {
		return false, unlessEnded(ctx, err)
	}
	if c, err := pastEnd.checkpoint.Compare(end); err == nil && c <= 0 {
		*pastEndSince = time.Time{} // the node that confirmed the subscription has fewer events than the one that was read
	} else {
		if pastEndSince.IsZero() || pastEnd.wasCaughtUp {
			*pastEndSince = time.Now()
		}
		err := &BeyondEndError{Checkpoint: pastEnd.checkpoint, End: end}
		if time.Since(*pastEndSince) >= pastEndTimeout {
			return false, err
		}
		f.tracker.setError(err)
	}
	if err := pause.For(ctx, pastEndInterval); err != nil {
		return false, unlessEnded(ctx, err)
	}
	return true, nil
}
