package compaction

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"math"
	"strconv"
	"sync"

	"github.com/goeventstore/eventstore"
)

const (
	// limitKey is the key in the metadata of a stream that takes the place of its $maxCount.
	limitKey = "chiefKeepEvents"
	// noEvent is the last handled event of a stream whose $maxCount is only to be replaced.
	noEvent = -1
	// mostWrites is how many streams are truncated at the same time.
	mostWrites = 32
)

// truncateAll calls truncate for streams, each with its last handled event.
func (c *Compactor) truncateAll(ctx context.Context, handled map[string]int64) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var writes sync.WaitGroup
	turns := make(chan struct{}, mostWrites)
	for stream, number := range handled {
		if turns <- struct{}{}; ctx.Err() != nil {
			break
		}
		writes.Go(func() {
			defer func() { <-turns }()
			if err := c.truncate(ctx, stream, number); err != nil && !errors.Is(err, errOutdated) {
				cancel(err) // after errOutdated the others must go on, so that they can undo their writes
			}
		})
	}
	writes.Wait()
	return cmp.Or(c.checkConnection(), context.Cause(ctx))
}

// truncate hides the events of a stream that are not needed when the read sides have handled the one with this number.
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
		if after.TruncateBefore == before.TruncateBefore && after.MaxCount == before.MaxCount || c.checkConnection() != nil {
			break
		}
		written, err := c.client.SetMetadata(ctx, stream, before.Version, after, leader)
		if err == nil && c.checkConnection() != nil {
			// The client may have sent the request again, to a server that runs on a backup. There it could hide the state.
			after.TruncateBefore = before.TruncateBefore
			_, err = c.client.SetMetadata(ctx, stream, written.Last, after, leader)
		}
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

// compacted returns the metadata that a stream needs.
func (c *Compactor) compacted(m eventstore.StreamMetadata, stream string, handled int64) eventstore.StreamMetadata {
	if m.MaxCount > 0 {
		if len(c.basis.Sides) == 0 {
			return m // the server does the work
		}
		// The server would remove events that a read side has not handled.
		count := m.MaxCount
		if m.MaxCount, m.Custom = 0, withLimit(m.Custom, count); !c.isOwn(count) {
			delete(m.Custom, limitKey)
		}
	}
	keep := c.keep
	if text, ok := m.Custom[limitKey]; ok {
		var err error
		if keep, err = strconv.ParseInt(string(text), 10, 64); err != nil || keep < 1 {
			return m // an unclear limit keeps all events
		}
	} else if !c.existing {
		return m
	}
	first := handled + 1 - keep
	for _, skipped := range c.skipped.numbers[stream] {
		if skipped >= m.TruncateBefore { // $all can give a new read side an event that was removed before
			first = min(first, skipped)
		}
	}
	if first == math.MaxInt32 { // the $tb of a deleted stream
		first--
	}
	m.TruncateBefore = max(m.TruncateBefore, first)
	return m
}

// isOwn reports whether a stream would have another limit without this $maxCount.
func (c *Compactor) isOwn(maxCount int64) bool { return !c.existing || maxCount != c.keep }

// withLimit returns a copy of custom metadata that has the limitKey.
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
