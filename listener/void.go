package listener

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/ordering"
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
	if isMissing(err) || errors.Is(err, eventstore.ErrAccessDenied) { // a user may be allowed to read only the records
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
func (list voidList) covers(r *failureRecord, number int64) bool {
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

// isAfter reports whether a listener at this checkpoint gets the event. For an old record of $all, only Start shows that.
func (r *failureRecord) isAfter(at eventstore.Checkpoint) bool {
	return ordering.After(cmp.Or(r.At, eventstore.After(r.Number)), at)
}

var errVoid = errors.New("another instance has started and made the record void")

func (l *failureLog) checkVoidEnd(ctx context.Context, expected int64) error {
	m, err := l.client.Metadata(ctx, l.stream, l.cfg.CallOptions...)
	if err == nil && voidsOf(&m).end(l.cfg.Name, l.partitionName()) != expected {
		err = errVoid
	}
	if err != nil {
		return fmt.Errorf("record the failed event: %w", err)
	}
	return nil
}

// makeVoid adds to the list of void records, and removes the entries that it no longer needs.
func (l *failureLog) makeVoid(ctx context.Context, before int64, after eventstore.Checkpoint) error {
	return l.setCustom(ctx, voidKey, func(m *eventstore.StreamMetadata) any {
		next := void{l.cfg.Name, before, after, l.partitionName()}
		list := slices.DeleteFunc(voidsOf(m), func(v void) bool {
			isIncluded := next.concerns(v.Listener, v.Partition) && v.Before <= before && !ordering.Before(v.After, after)
			return isIncluded || v.Before <= m.TruncateBefore
		})
		return append(list, next)
	})
}

// voidFailures makes the records of the events void that the run is going to get.
func (r *run) voidFailures(ctx context.Context) error {
	log := r.retrier.failures
	if log.stream == "" || checkpoints.IsShard(r.cfg.Store) {
		return nil
	}
	before, err := r.endOfRecordsAhead(ctx)
	if err == nil && before > 0 {
		_, err = r.sink.skipTo(ctx, r.point.Checkpoint, r.point, func(ctx context.Context, at eventstore.Checkpoint) error {
			return log.makeVoid(ctx, before, at)
		})
	}
	switch {
	case err == nil, finalError(ctx, err) != nil, errors.Is(err, eventstore.ErrClosed):
		return err
	case isFinal(err): // a listener without access to that stream works until an event fails
		r.cfg.Logger.WarnContext(ctx, "a listener cannot check its failure records", slog.String("listener", r.cfg.Name), slog.Any("err", err))
		return nil
	}
	return storeError{fmt.Errorf("check the records in %q: %w", log.stream, err)}
}

// endOfRecordsAhead returns the number after the last record of an event that the run is going to get, or 0 if there is none.
func (r *run) endOfRecordsAhead(ctx context.Context) (end int64, _ error) {
	own := void{Listener: r.cfg.Name, Partition: r.partitionName()}
	for record, err := range readRecords(ctx, r.client, r.retrier.failures.stream, r.readOptions()) {
		if err != nil {
			return 0, err
		}
		if own.concerns(record.Listener, record.Partition) && !record.isVoid && record.isAfter(r.point.Checkpoint) {
			end = record.event.Link.Number + 1
		}
	}
	return end, nil
}
