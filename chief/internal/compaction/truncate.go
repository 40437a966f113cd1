package compaction

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/parallel"
)

const (
	// limitKey is our own stream metadata key for how many events to keep. We use it instead of $maxCount, with which
	// the server would remove events even if a read side has not handled them yet.
	limitKey = "chiefKeepEvents"
	// noEvent, used as the number of the last handled event, means that none is known, so nothing is truncated.
	noEvent = -1
	// maxWrites limits how many streams are truncated concurrently.
	maxWrites = 32
)

// truncateAll truncates several streams concurrently. handled maps each stream to the number of the last event that all
// read sides have handled.
func (c *Compactor) truncateAll(ctx context.Context, handled map[string]int64) error {
	streams := slices.Collect(maps.Keys(handled))
	err := parallel.Each(ctx, maxWrites, streams, func(ctx context.Context, stream string) error {
		// An error after a reconnect must not cancel the other goroutines, because they may need to undo their writes.
		if err := c.truncate(ctx, stream, handled[stream]); c.checkConnection() == nil {
			return err
		}
		return nil
	})
	return cmp.Or(c.checkConnection(), err)
}

// truncate hides a stream's old events by updating its metadata. handled is the number of the last event that all read
// sides have processed. If someone else changes the metadata at the same time, truncate retries.
func (c *Compactor) truncate(ctx context.Context, stream string, handled int64) error {
	for c.checkConnection() == nil {
		before, err := c.client.Metadata(ctx, stream, leader)
		switch {
		case errors.Is(err, eventstore.ErrStreamDeleted), before.SoftDeleted():
			return nil
		case errors.Is(err, eventstore.ErrMetadata):
			c.log().LogAttrs(ctx, slog.LevelWarn, "compaction is skipping an entity until its metadata is repaired", slog.Any("err", err))
			return nil
		case err != nil:
			return err
		}

		after := c.compacted(before, stream, handled)
		isUnchanged := after.TruncateBefore == before.TruncateBefore && after.MaxCount == before.MaxCount
		if isUnchanged || c.checkConnection() != nil {
			break
		}

		err = c.replaceMetadata(ctx, stream, before, after)
		if err == nil && before.MaxCount > 0 {
			c.replaced.Add(1)
		}

		if errors.Is(err, eventstore.ErrStreamDeleted) {
			return nil
		}
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			return err
		}
	}
	return c.checkConnection()
}

// replaceMetadata writes a stream's new metadata, and undoes the truncation if the client has reconnected meanwhile.
// The client may have resent the write to a server that was restored from a backup. There, the stream can be shorter,
// and truncating it could hide the entity's current state.
func (c *Compactor) replaceMetadata(ctx context.Context, stream string, before, after eventstore.StreamMetadata) error {
	written, err := c.client.SetMetadata(ctx, stream, before.Version, after, leader)
	isRejected := errors.Is(err, eventstore.ErrWrongExpectedVersion) || errors.Is(err, eventstore.ErrStreamDeleted)
	if isRejected || after.TruncateBefore == before.TruncateBefore || c.checkConnection() == nil {
		return err
	}

	if err == nil {
		undone := after
		undone.TruncateBefore = before.TruncateBefore
		_, err = c.client.SetMetadata(ctx, stream, written.Last, undone, leader)
	}
	if err != nil {
		// Either write may have been applied despite its error. No later round lowers $tb, so only an operator can.
		c.log().LogAttrs(ctx, slog.LevelWarn, "compaction could not undo a truncation after a reconnect; if the stream was restored from a backup, check its $tb",
			slog.String("stream", stream), slog.Int64("truncate_before", after.TruncateBefore),
			slog.Int64("previous", before.TruncateBefore), slog.Any("err", err))
	}
	return err
}

// compacted computes a stream's new metadata, given that all read sides have reached event number handled.
func (c *Compactor) compacted(m eventstore.StreamMetadata, stream string, handled int64) eventstore.StreamMetadata {
	if m.MaxCount > 0 {
		if len(c.basis.Sides) == 0 {
			return m // there are no read sides to wait for, so let the server remove old events
		}
		// Replace $maxCount with a limit that we enforce. The server would remove events that a read side still needs.
		count := m.MaxCount
		m.MaxCount = 0
		m.Custom = withLimit(m.Custom, count)
		if !c.isPerStreamLimit(count) {
			delete(m.Custom, limitKey)
		}
	}

	keep := c.keep
	if text, ok := m.Custom[limitKey]; ok {
		var err error
		if keep, err = strconv.ParseInt(string(text), 10, 64); err != nil || keep < 1 {
			return m // keep all events if the limit is invalid
		}
	} else if !c.existing {
		return m
	}

	// Keep the configured number of events. Also keep any that a read side has skipped, and all later ones.
	first := handled + 1 - keep
	for _, skipped := range c.skipped.numbers[stream] {
		// It is too late to keep an event that is already truncated. Such events can be listed here, because a new read
		// side still finds them in $all.
		if skipped >= m.TruncateBefore {
			first = min(first, skipped)
		}
	}
	if first == math.MaxInt32 { // this $tb value would mark the stream as deleted
		first--
	}
	m.TruncateBefore = max(m.TruncateBefore, first)
	return m
}

// isPerStreamLimit reports whether a stream that keeps maxCount events needs a limit of its own. It needs none if the
// default for all streams is the same number.
func (c *Compactor) isPerStreamLimit(maxCount int64) bool { return !c.existing || maxCount != c.keep }

// withLimit returns a copy of a stream's custom metadata in which the number of events to keep is set.
func withLimit(custom map[string]json.RawMessage, keep int64) map[string]json.RawMessage {
	next := make(map[string]json.RawMessage)
	maps.Copy(next, custom)
	next[limitKey] = strconv.AppendInt(nil, keep, 10)
	return next
}

// AddLimit adds the limit to the metadata of a new entity, or returns false if the metadata already has one. It lets
// the server enforce the limit only if the service is known to have no read sides.
func (c *Compactor) AddLimit(ctx context.Context, m *eventstore.StreamMetadata) bool {
	if _, hasKey := m.Custom[limitKey]; hasKey || m.MaxCount > 0 {
		return false
	}

	if a, err := c.readAgreement(ctx); err == nil && len(a.Sides) == 0 {
		m.MaxCount = c.keep
	} else {
		m.Custom = withLimit(m.Custom, c.keep)
	}
	return true
}
