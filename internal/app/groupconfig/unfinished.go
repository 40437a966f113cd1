package groupconfig

import (
	"context"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// memory is what a running group reports about its messages at one moment.
type memory struct {
	deliveries int64  // since the server loaded the group, including retries
	unanswered int64  // messages that are in flight or in the retry queue, where a replay puts them too
	unsent     int64  // events that the group has read, and not delivered yet
	checkpoint string // "" if the group has not saved one since the server loaded it
	lastKnown  string // the last event that the group has read; "" if it has read none
}

// HasPassedUnfinished reports whether a group from Current has more unfinished messages than the events after its
// checkpoint account for. The others are replayed messages, or events that a bug of the server has let the checkpoint
// pass, and an update loses both. A result of false proves nothing, because servers report only counts.
//
// stored is the last event of CheckpointStream, or nil if there is none or the user may not read it. Read it before the
// call of Current, so that it is not ahead of the counts.
func (g *Group) HasPassedUnfinished(
	ctx context.Context, c *eventstore.Client, stored *eventstore.Event, opts ...eventstore.CallOption,
) (bool, error) {
	m := g.memory
	if m.unanswered == 0 {
		return false, nil
	}
	if m.lastKnown == "" {
		return true, nil
	}

	if m.checkpoint == "" && stored != nil {
		m.checkpoint = string(stored.Data)
	}
	checkpoint, hasCheckpoint := ParseAfter(m.checkpoint)
	lastKnown, hasLastKnown := ParseAfter(m.lastKnown)
	switch {
	case !hasCheckpoint || !hasLastKnown: // without a checkpoint, the group delivers all its events again
		return false, nil
	case m.unanswered > m.deliveries: // only a replay queues a message that was never delivered
		return true, nil
	}

	inMemory := m.unanswered + m.unsent
	events, err := countEvents(ctx, c, checkpoint, lastKnown, inMemory, opts)
	return err == nil && events < inMemory, err
}

// ParseAfter returns the checkpoint after an event number or a position, as servers report or store it for a group.
func ParseAfter(text string) (at eventstore.Checkpoint, ok bool) {
	err := at.UnmarshalText([]byte("after " + strings.Trim(text, "\"\\ \r\n")))
	return at, err == nil
}

// countEvents returns how many events can lie between two checkpoints. In $all it must read them, and stops at limit.
func countEvents(
	ctx context.Context, c *eventstore.Client, from, until eventstore.Checkpoint, limit int64, opts []eventstore.CallOption,
) (count int64, _ error) {
	if first, isNumber := from.Number(); isNumber {
		last, _ := until.Number()
		return max(last-first, 0), nil
	}

	for e, err := range c.ReadAll(ctx, from, ReadOptions(opts)...) {
		if err != nil {
			return 0, err
		}
		if count == limit || ordering.After(e.Checkpoint(), until) {
			break
		}
		count++
	}
	return count, nil
}
