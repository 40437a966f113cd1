package skipped

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
)

// This file keeps a skipped event from being applied twice.
//
// A listener adds each event that it skips to a list, so that the user can replay the event later. Say the listener
// then restarts from an older checkpoint. It will receive the event again, and a replay would apply it a second time.
// So on startup, the listener marks such entries as obsolete. If the event fails again, it gets a new entry.

// invalidationsKey is the stream metadata key under which we store which skipped events must no longer be replayed.
const invalidationsKey = "voidFailures"

// invalidation cancels the replay of some skipped events. Its fields select their entries in the list of such events.
type invalidation struct {
	Listener  string                `json:"listener"`
	Before    int64                 `json:"before"`             // only entries numbered below this, not newer ones
	After     eventstore.Checkpoint `json:"after"`              // only entries for events after this checkpoint
	Partition string                `json:"partition,omitzero"` // empty for all partitions
}

func (v *invalidation) concerns(listener, partition string) bool {
	isOfPartition := v.Partition == "" || v.Partition == partition
	return v.Listener == listener && isOfPartition
}

type invalidationList []invalidation

func invalidationsOf(m *eventstore.StreamMetadata) (list invalidationList) {
	_ = json.Unmarshal(m.Custom[invalidationsKey], &list) // ignore the error, because the key is usually missing
	return list
}

func readInvalidations(
	ctx context.Context, c *eventstore.Client, stream string, opts []eventstore.ReadOption,
) (invalidationList, error) {
	// Read the metadata as a raw event, because Client.Metadata does not accept the caller's read options.
	e, err := c.ReadEvent(ctx, "$$"+stream, eventstore.End, append(slices.Clip(opts), eventstore.RawLinks())...)
	// A user may be allowed to read the stream but not its metadata. Treat that as if there were no metadata.
	if errkind.IsMissing(err) || errors.Is(err, eventstore.ErrAccessDenied) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read which failures are void: %w", err)
	}
	var m eventstore.StreamMetadata
	_ = m.UnmarshalJSON(e.Original().Data) // malformed metadata just yields an empty list
	return invalidationsOf(&m), nil
}

func (list invalidationList) covers(r *metadata, number int64) bool {
	return slices.ContainsFunc(list, func(v invalidation) bool {
		return v.concerns(r.Listener, r.Partition) && number < v.Before && r.isAfter(v.After)
	})
}

// end returns an upper bound for the entries that a listener or partition has marked as obsolete. All of them have a
// lower number.
func (list invalidationList) end(listener, partition string) (end int64) {
	for _, v := range list {
		if v.concerns(listener, partition) {
			end = max(end, v.Before)
		}
	}
	return end
}

// ErrObsolete is the error of a Guard whose event needs a new record.
var ErrObsolete = errors.New("another instance has started and made the record void")

// checkNotInvalidated returns ErrObsolete if another instance may have canceled the retry of the event that we skipped.
func (l *Log) checkNotInvalidated(ctx context.Context, expected int64) error {
	m, err := l.cfg.Client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	// Check whether any retries were canceled since just before we listed our event. An instance that starts up can
	// cancel them, and that changes this number in the metadata. Ours may be among them, so assume that it is.
	if err == nil && invalidationsOf(&m).end(l.cfg.Name, l.cfg.PartitionName()) != expected {
		err = ErrObsolete
	}
	if err != nil {
		return fmt.Errorf("record the failed event: %w", err)
	}
	return nil
}

// Invalidate invalidates the records of this listener or partition whose number is below before and whose event is
// after the checkpoint. It drops unneeded entries from the stored list, and returns the previous list as JSON.
func (l *Log) Invalidate(ctx context.Context, before int64, after eventstore.Checkpoint) (previous string, err error) {
	err = l.setCustom(ctx, invalidationsKey, func(m *eventstore.StreamMetadata) any {
		previous = cmp.Or(string(m.Custom[invalidationsKey]), "[]")
		next := invalidation{l.cfg.Name, before, after, l.cfg.PartitionName()}
		list := slices.DeleteFunc(invalidationsOf(m), func(v invalidation) bool {
			isIncluded := next.concerns(v.Listener, v.Partition) && v.Before <= before && !ordering.Before(v.After, after)
			return isIncluded || v.Before <= m.TruncateBefore
		})
		return append(list, next)
	})
	return previous, err
}
