package eventsrc

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Rewriter is a [Storage] that can replace a stored event. Servers do not support this.
type Rewriter interface {
	Storage
	// Rewrite replaces an event, keeping its number and timestamp. It returns [ErrOtherEvent] if the stored event
	// differs from old according to [IsSameEvent].
	Rewrite(ctx context.Context, old eventstore.Event, next eventstore.EventData) error
}

// ErrOtherEvent means that the stored event differs from the one that was passed to [UnsafeRewrite] as old.
var ErrOtherEvent = errors.New("the stored event differs from the expected one")

// UnsafeRewrite replaces a stored event, for example one with data that should never have been written. Pass the event
// exactly as you read it; if it has changed since then, the error is [ErrOtherEvent]. If the storage is not a
// [Rewriter], the error matches [errors.ErrUnsupported].
//
// It is unsafe because views do not notice the change, and the old event may have gone into their caches, snapshots and
// epochs. Stop all programs that use the stream first. After you restart them, call [View.Refresh] on each view to
// replace its snapshots.
func UnsafeRewrite(ctx context.Context, storage Storage, old eventstore.Event, next eventstore.EventData) error {
	r, ok := storage.(Rewriter)
	if !ok {
		return fmt.Errorf("replace event %d of %q: %w: this storage (%T) cannot replace events",
			old.Number, old.Stream, errors.ErrUnsupported, storage)
	}

	if err := next.Err(); err != nil {
		return fmt.Errorf("replace event %d of %q: %w", old.Number, old.Stream, err)
	}
	if err := r.Rewrite(ctx, old, next); err != nil {
		return fmt.Errorf("replace event %d of %q: %w", old.Number, old.Stream, err)
	}
	return nil
}

// IsSameEvent reports whether two events have the same ID, type and content. It is meant for implementations of
// [Rewriter].
func IsSameEvent(a, b *eventstore.Event) bool {
	return a.ID == b.ID && a.Type == b.Type && a.JSON == b.JSON && bytes.Equal(a.Data, b.Data) && bytes.Equal(a.Metadata, b.Metadata)
}

func (m *memory) Rewrite(ctx context.Context, old eventstore.Event, next eventstore.EventData) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[old.Stream]
	if s == nil || old.Number < s.first || old.Number > s.last() || !IsSameEvent(s.events[old.Number-s.first].Event, &old) {
		return ErrOtherEvent
	}

	changed := newEvent(old.Stream, old.Number, next, s.events[old.Number-s.first].Event.Created)
	s.events = append(s.events[:0:0], s.events...) // copy, because readers may still use the old slice
	s.events[old.Number-s.first] = changed
	return nil
}
