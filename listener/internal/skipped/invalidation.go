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
// A listener records each event that it skips, so that Listener.ReplayFailed can apply it later. If the listener
// restarts from a checkpoint before that event, it receives the event again, and both would apply it. So the listener
// first cancels the record. If the event fails again, it gets a new one.

// invalidationsKey is the stream metadata key that says which records of skipped events must not be replayed.
const invalidationsKey = "voidFailures"

// invalidation crosses entries off the list of skipped events that await a replay. A listener that restarts from an
// earlier checkpoint receives some of those events again anyway. Replaying them too would apply them twice.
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

// invalidationsOf decodes the list that says which skipped events must no longer be replayed. m is the metadata of the
// stream in which those events are recorded. The result is empty if m has no such list.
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

// covers reports whether r, an entry in the log of failed events, has been marked obsolete and must not be retried. The
// second argument is the entry's number in that log.
func (list invalidationList) covers(r *metadata, number int64) bool {
	return slices.ContainsFunc(list, func(v invalidation) bool {
		return v.concerns(r.Listener, r.Partition) && number < v.Before && r.isAfter(v.After)
	})
}

// end returns a cutoff in the numbered log of failed events that a listener or partition has yet to retry. If it is 8,
// only entries below 8 can have been marked "do not retry". Callers compare two results to find out whether any newer
// entries may have been marked in between.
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

// checkNotInvalidated returns ErrObsolete if the failed event that we just logged for a retry must be logged again.
// Another instance may have started meanwhile, and marked our entry "do not retry" because it expects to handle the
// event itself. That would change the result of the end method. Pass the result from before the write as expected.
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
