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

// A listener that starts before a skipped event gets it again, so ReplayFailed must not apply it too. Before the listener handles
// anything, it notes in the metadata of the failure stream that such records are void. If the event fails again, it gets a new one.

// voidKey is the key of a voidList in the metadata.
const voidKey = "voidFailures"

// void covers the records of a listener that have a number below Before and an event after After.
type void struct {
	Listener  string                `json:"listener"`
	Before    int64                 `json:"before"`
	After     eventstore.Checkpoint `json:"after"`
	Partition string                `json:"partition,omitzero"` // empty for all
}

func (v *void) concerns(listener, partition string) bool {
	isOfPartition := v.Partition == "" || v.Partition == partition
	return v.Listener == listener && isOfPartition
}

type voidList []void

func voidsOf(m *eventstore.StreamMetadata) (list voidList) {
	_ = json.Unmarshal(m.Custom[voidKey], &list) // the key is missing as a rule
	return list
}

// readVoids is voidsOf for a caller that has only options for reads.
func readVoids(ctx context.Context, c *eventstore.Client, stream string, opts []eventstore.ReadOption) (voidList, error) {
	e, err := c.ReadEvent(ctx, "$$"+stream, eventstore.End, append(slices.Clip(opts), eventstore.RawLinks())...)
	if errkind.IsMissing(err) || errors.Is(err, eventstore.ErrAccessDenied) { // a user may be allowed to read only the records
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read which failures are void: %w", err)
	}
	var m eventstore.StreamMetadata
	_ = m.UnmarshalJSON(e.Original().Data) // then it has no list
	return voidsOf(&m), nil
}

// covers reports whether the record with this number is void.
func (list voidList) covers(r *metadata, number int64) bool {
	return slices.ContainsFunc(list, func(v void) bool {
		return v.concerns(r.Listener, r.Partition) && number < v.Before && r.isAfter(v.After)
	})
}

// end returns a number that grows whenever a record of the listener becomes void that was added since the last time.
func (list voidList) end(listener, partition string) (end int64) {
	for _, v := range list {
		if v.concerns(listener, partition) {
			end = max(end, v.Before)
		}
	}
	return end
}

// ErrVoid is the error of a Guard whose event needs a new record.
var ErrVoid = errors.New("another instance has started and made the record void")

func (l *Log) checkVoidEnd(ctx context.Context, expected int64) error {
	m, err := l.cfg.Client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err == nil && voidsOf(&m).end(l.cfg.Name, l.cfg.PartitionName()) != expected {
		err = ErrVoid
	}
	if err != nil {
		return fmt.Errorf("record the failed event: %w", err)
	}
	return nil
}

// MakeVoid adds to the list of void records, and removes the entries that it no longer needs. It returns the list as it was.
func (l *Log) MakeVoid(ctx context.Context, before int64, after eventstore.Checkpoint) (previous string, err error) {
	err = l.setCustom(ctx, voidKey, func(m *eventstore.StreamMetadata) any {
		previous = cmp.Or(string(m.Custom[voidKey]), "[]")
		next := void{l.cfg.Name, before, after, l.cfg.PartitionName()}
		list := slices.DeleteFunc(voidsOf(m), func(v void) bool {
			isIncluded := next.concerns(v.Listener, v.Partition) && v.Before <= before && !ordering.Before(v.After, after)
			return isIncluded || v.Before <= m.TruncateBefore
		})
		return append(list, next)
	})
	return previous, err
}
