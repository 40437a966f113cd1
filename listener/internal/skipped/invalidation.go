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

// When a listener skips an event, it writes a failure record to its failure stream, so that ReplayFailed can apply the
// event later. Suppose that the listener then restarts from a checkpoint before that event. It receives the event
// again, and ReplayFailed would apply it a second time. To prevent that, the listener marks the record as obsolete
// before it handles anything. The mark is stored in the metadata of the failure stream. If the event fails again, it
// gets a new record.

// invalidationsKey is the key in a failure stream's metadata under which the list of invalidations is stored.
const invalidationsKey = "voidFailures"

// invalidation marks some of a listener's failure records as obsolete, so that ReplayFailed ignores them. For example,
// {Before: 7, After: c} applies to records 0 to 6 of the failure stream. Of these, it marks the ones whose failed event
// comes after checkpoint c.
type invalidation struct {
	Listener  string                `json:"listener"`
	Before    int64                 `json:"before"`
	After     eventstore.Checkpoint `json:"after"`
	Partition string                `json:"partition,omitzero"` // empty for all partitions
}

func (v *invalidation) concerns(listener, partition string) bool {
	isOfPartition := v.Partition == "" || v.Partition == partition
	return v.Listener == listener && isOfPartition
}

type invalidationList []invalidation

// invalidationsOf decodes the list that says which records of skipped events are obsolete. m is the metadata of the
// stream that holds those records. The result is empty if m has no such list.
func invalidationsOf(m *eventstore.StreamMetadata) (list invalidationList) {
	_ = json.Unmarshal(m.Custom[invalidationsKey], &list) // ignore the error, because the key is usually missing
	return list
}

// readInvalidations reads, from a failure stream's metadata, the list that says which of its records are obsolete. It
// uses ReadEvent because Client.Metadata does not accept the caller's read options.
func readInvalidations(
	ctx context.Context, c *eventstore.Client, stream string, opts []eventstore.ReadOption,
) (invalidationList, error) {
	e, err := c.ReadEvent(ctx, "$$"+stream, eventstore.End, append(slices.Clip(opts), eventstore.RawLinks())...)
	// Treat denied access like missing metadata, because a user may have permission to read only the records.
	if errkind.IsMissing(err) || errors.Is(err, eventstore.ErrAccessDenied) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read which failures are void: %w", err)
	}

	var m eventstore.StreamMetadata
	_ = m.UnmarshalJSON(e.Original().Data) // if the metadata is malformed, no record counts as obsolete
	return invalidationsOf(&m), nil
}

// covers reports whether the record with this metadata and number is obsolete.
func (list invalidationList) covers(r *metadata, number int64) bool {
	return slices.ContainsFunc(list, func(v invalidation) bool {
		return v.concerns(r.Listener, r.Partition) && number < v.Before && r.isAfter(v.After)
	})
}

// end returns an upper bound for the obsolete failure records of a listener or partition: they all have lower record
// numbers. Callers use it to detect that more records may have become obsolete. For example, if the result rises from 5
// to 8 between two calls, records 5 to 7 may have become obsolete in the meantime.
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

// checkNotInvalidated returns ErrObsolete if another instance may have marked our new failure record as obsolete, which
// would make ReplayFailed ignore it. Marking a new record raises the result of invalidationList.end. So the caller
// passes that result from before it wrote the record, and we check that it is still the same.
func (l *Log) checkNotInvalidated(ctx context.Context, expected int64) error {
	m, err := l.cfg.Client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err == nil && invalidationsOf(&m).end(l.cfg.Name, l.cfg.PartitionName()) != expected {
		err = ErrObsolete
	}
	if err != nil {
		return fmt.Errorf("record the failed event: %w", err)
	}
	return nil
}

// Invalidate invalidates the records of this listener or partition whose number is below before and whose event is
// after the checkpoint. It drops the entries of the stored list that are no longer needed, and returns the previous
// list as JSON.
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
