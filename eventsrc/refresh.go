package eventsrc

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

func (v *viewCore) Refresh(ctx context.Context, key string) (State[any], error) {
	streamKey := v.streamKey(key)
	if err := checkKey(streamKey); err != nil {
		return noState(), v.wrapError("refresh", key, err)
	}

	en, err := v.replay(ctx, streamKey)
	if err == nil {
		en.age = snapshotAge{}
		v.cache.Replace(streamKey, v.cache.Get(streamKey), en)
	}

	switch {
	case v.cfg.Snapshots == nil:
	case err == nil && en.ID != uuid.Nil:
		err = v.replaceSnapshots(ctx, streamKey, en)
	case err == nil || errors.Is(err, ErrTruncated) || errors.Is(err, eventstore.ErrStreamDeleted):
		// The stream is empty or has lost events, so we cannot build a new snapshot. Just remove the obsolete ones.
		if failed := v.removeObsolete(ctx, streamKey); failed != nil {
			// Return only the cleanup failure. If we joined it with ErrStreamDeleted, a caller that expects the stream
			// to be deleted would ignore both errors.
			err = failed
		}
	}

	if err != nil {
		return noState(), v.wrapError("refresh", key, err)
	}
	return v.result(en, key), nil
}

// replay computes a stream's state from scratch, using neither the cache nor any snapshot.
func (v *viewCore) replay(ctx context.Context, key string) (*entry, error) {
	en, err := v.loader.Advance(ctx, key, v.emptyEntry(key), &replay{Span: v.spanUntil(engine.End)})
	if !errors.Is(err, ErrTruncated) || !v.cfg.AllowTruncated {
		return en, err
	}

	// Events were deleted, so a full replay is impossible. But if none are left at all, treat the stream as empty.
	page, failed := v.stream.storage.ReadPage(ctx, v.stream.name(key), 0, 1)
	if failed != nil {
		return nil, failed
	}
	if len(page.Events) > 0 {
		return nil, err
	}

	en = v.emptyEntry(key)
	en.Last = page.Last
	return en, nil
}
