package transfer

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// overlap returns how many messages are already copied: the length of the suffix of copied that is a prefix of source.
func overlap(copied, source []*message) int {
	if len(source) == 0 {
		return 0
	}

	i := slices.IndexFunc(copied, func(m *message) bool { return m.ID == source[0].ID })
	if i < 0 || len(copied)-i > len(source) {
		return 0
	}

	for j, m := range copied[i:] {
		if want := source[j].copy(); m.ID != want.ID || !bytes.Equal(m.Data, want.Data) {
			return 0
		}
	}
	return len(copied) - i
}

// storeParked copies a consumer group's parked (dead-lettered) messages to the target server. If the target
// has messages that the source does not, it removes them by truncating their stream.
func (t *serverSink) storeParked(ctx context.Context, p *plan, c *groupCopy, source *parked) error {
	if source == nil {
		source = newParked()
	}
	if c.stored == source && c.changes == [2]int{source.changes, c.parked.changes} {
		return nil
	}

	name, to := admin.ParkedStream(c.stream, c.name), c.parked
	kept := overlap(to.messages, source.messages)
	lacking := source.messages[kept:]
	if len(lacking) > 0 && (to.Soft || streamcopy.RulesOf(to.Metadata).TruncateBefore > to.Last+1) {
		if err := t.findLast(ctx, name, to); err != nil {
			return err
		}
	}

	// Give the copied messages the same event numbers as in the source, or the next free ones if those are taken.
	first := max(to.Last+1, source.firstNumber())
	if kept > 0 {
		first = to.messages[len(to.messages)-kept].number
	}
	metadata := source.metadataTruncatedBefore(first)

	bothEmpty := len(source.messages)+len(to.messages) == 0
	equivalent := first == to.Last+1 && streamcopy.SameRules(metadata, to.Metadata)
	unused := bothEmpty && (source.Soft || to.Soft || equivalent)
	differs := len(lacking) > 0 || first > to.Last+1 || !streammeta.Same(metadata, to.Metadata)
	if !unused && differs {
		c.record.FirstParked = first
		c.record.LastParked = max(first-1, to.Last) + int64(len(lacking))
		if len(source.messages) > 0 {
			c.record.LastParkedID = source.messages[len(source.messages)-1].ID
		}
		if err := t.writeRecord(ctx, c); err != nil {
			return err
		}
		if err := t.writeParked(ctx, p, name, to, first, metadata, lacking); err != nil {
			return err
		}

		source.expire()
		if len(to.messages) != len(source.messages) || overlap(to.messages, source.messages) != len(source.messages) {
			if streamcopy.RulesOf(metadata).MaxAge == 0 {
				return errors.New("its parked messages changed on the target during the copy; rerun the command")
			}
		}
	}

	c.stored = source
	c.changes = [2]int{source.changes, to.changes}
	return nil
}

// findLast finds out where a deleted or fully truncated stream ends, by appending a filler event and looking at the
// number that it gets. A read would not do, because some servers don't report the end of such a stream.
func (t *serverSink) findLast(ctx context.Context, name string, to *parked) error {
	filler := eventstore.EventData{ID: uuid.New(), Type: scope.FillerType}
	written, err := t.AppendOne(ctx, name, eventstore.Any, filler)
	if err != nil {
		return err
	}
	to.add(&eventstore.Event{Number: int64(written.Last), ID: filler.ID, Type: filler.Type}, false)
	return nil
}

// writeParked writes metadata and messages to the named stream on the target server. It pads the stream with filler
// events, if it is too short for the messages to start at event number first. The argument to holds what we know about
// that stream, and is updated afterwards.
func (t *serverSink) writeParked(ctx context.Context, p *plan, name string, to *parked, first int64, metadata []byte, messages []*message) error {
	events := make([]eventstore.EventData, len(messages))
	for i, m := range messages {
		events[i] = m.copy()
	}
	if err := t.WriteStream(ctx, p.Progress, name, to.State, metadata, first, events); err != nil {
		return err
	}

	to.Last = max(to.Last, first-1)
	return to.read(ctx, t.Server, name)
}
