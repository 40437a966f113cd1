package compaction

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/app/history"
)

// agreement lists a service's read sides and the state of their shards. Package readside writes this record and
// documents its fields. Only the fields that compaction needs are decoded here.
type agreement struct {
	Format     int `json:"format"`
	Shards     int `json:"shards"`
	Generation int `json:"generation"`
	Sides      map[string]struct {
		From       eventstore.Checkpoint `json:"from"`
		Restarting bool                  `json:"restarting"`
		Shards     map[int]struct {
			Paused  bool `json:"paused"`
			Stopped bool `json:"stopped"`
			Restart bool `json:"restart"`
		} `json:"shards"`
	} `json:"sides"`
}

func (c *Compactor) readAgreement(ctx context.Context) (*agreement, error) {
	stream, a := layout.ControlStream(c.service), &agreement{Format: layout.ControlFormat}
	if _, err := layout.LastStored(ctx, c.client, stream, a); err != nil {
		return nil, fmt.Errorf("read the list of read sides: %w", err)
	}
	lacksShards := len(a.Sides) > 0 && a.Shards < 1
	if a.Format != layout.ControlFormat || lacksShards {
		return nil, fmt.Errorf("decode %q: it has format version %d and %d shards, but this program supports only version %d", stream, a.Format, a.Shards, layout.ControlFormat)
	}
	return a, nil
}

func (c *Compactor) readBasis(ctx context.Context) (basis, error) {
	a, err := c.readAgreement(ctx)
	if err != nil {
		return basis{}, err
	}

	b := basis{Keep: c.keep, Existing: c.existing, Sides: make(map[string]int64)}
	for id := range a.Sides {
		m, err := c.client.Metadata(ctx, layout.SkippedStream(c.service, id), leader)
		if err != nil {
			return basis{}, err
		}
		b.Sides[id] = m.TruncateBefore
	}
	return b, nil
}

// countHandled returns how many events at the start of the slice every read side has already handled or skipped.
func (c *Compactor) countHandled(ctx context.Context, events []event) (int, error) {
	// Read the restart flags before the checkpoints. A restart rewinds the checkpoint and then clears its flag, so in
	// the opposite order we could miss both.
	a, err := c.readAgreement(ctx)
	if err != nil {
		return 0, err
	}

	handled := len(events)
	for _, id := range slices.Sorted(maps.Keys(a.Sides)) {
		checkpoints := make(map[int]eventstore.Checkpoint)
		for i, e := range events[:handled] {
			shard := layout.ShardOf(layout.EntityOf(e.stream), a.Shards)
			at, ok := checkpoints[shard]
			if !ok {
				if at, err = c.readCheckpoint(ctx, a, id, shard); err != nil {
					return 0, err
				}
				checkpoints[shard] = at
			}

			if order, err := at.Compare(e.after.Checkpoint); err != nil || order < 0 {
				handled = i
				if i == 0 {
					c.logWait(ctx, a, id, shard, e)
				}
				break
			}
		}
	}
	return handled, nil
}

// readCheckpoint returns the position up to which a shard has processed $all. It returns the start of the log if the
// shard is about to be restarted and so needs all events again.
func (c *Compactor) readCheckpoint(ctx context.Context, a *agreement, id string, shard int) (eventstore.Checkpoint, error) {
	side := a.Sides[id]
	if side.Restarting || side.Shards[shard].Restart {
		return eventstore.Start, nil
	}

	saved := position{At: side.From}
	if _, err := layout.LastStored(ctx, c.client, layout.CheckpointPrefix(c.service)+layout.CheckpointName(id, a.Generation, shard), &saved); err != nil {
		return eventstore.Start, err
	}
	if ok, err := c.isInHistory(ctx, history.Parse(saved.At, saved.ID)); !ok {
		return eventstore.Start, err // after a restore, the shard must be restarted and needs all events
	}
	return saved.At, nil
}

// logWait warns that a read side is blocking compaction. If the next event is recent, the read side will probably
// handle it soon, so we warn only if its shard is paused or stopped.
func (c *Compactor) logWait(ctx context.Context, a *agreement, id string, shard int, next event) {
	var reason string
	switch about := a.Sides[id].Shards[shard]; {
	case about.Paused:
		reason = "the shard is paused"
	case about.Stopped:
		reason = "the shard is stopped"
	case time.Since(next.created) < lagWarningThreshold:
		return
	case a.Sides[id].Restarting:
		reason = "a restart was interrupted: run it again"
	default:
		reason = "the shard is failing or lagging, or no process is running the read side"
	}

	if c.logLimit.Allow("read side " + id) {
		c.log().LogAttrs(ctx, slog.LevelWarn, "compaction is waiting for a read side; if it is no longer used, remove it with: chief readside forget",
			slog.String("read_side", id), slog.Int("shard", shard), slog.String("reason", reason), slog.Time("oldest_event", next.created))
	}
}

// skipped caches the events that read sides have skipped. Compaction must keep these events so that they can be
// replayed. The cache only grows, until a change of the settings or read sides resets it.
type skipped struct {
	numbers map[string][]int64 // the skipped event numbers of each entity stream
	count   int                // the total number of skipped events
	next    map[string]int64   // for each read side, where to resume reading its list of skipped events
}

const maxSkipped = 100_000

func newSkipped() skipped {
	return skipped{numbers: make(map[string][]int64), next: make(map[string]int64)}
}

// readSkipped adds newly skipped events to the cache. Each read side records them as links in a stream of its own.
func (c *Compactor) readSkipped(ctx context.Context) error {
	s := &c.skipped
	for id := range c.basis.Sides {
		for link, err := range c.client.ReadStream(ctx, layout.SkippedStream(c.service, id), eventstore.At(s.next[id]), eventstore.RawLinks(), leader) {
			if errors.Is(err, eventstore.ErrStreamNotFound) {
				break
			}
			if err != nil {
				return err
			}
			if s.count == maxSkipped {
				return fmt.Errorf("the read sides have skipped more than %d events: replay those of %q", maxSkipped, id)
			}

			text, stream, _ := strings.Cut(string(link.Original().Data), "@")
			if number, err := strconv.ParseInt(text, 10, 64); err == nil { // a malformed link cannot be replayed anyway
				s.numbers[stream] = append(s.numbers[stream], number)
				s.count++
			}
			s.next[id] = link.Original().Number + 1
		}
	}

	if s.count > 0 && c.logLimit.Allow("skipped") {
		c.log().LogAttrs(ctx, slog.LevelWarn, "compaction is keeping skipped events and later events of their entities until you run: chief readside replay",
			slog.Int("entities", len(s.numbers)))
	}
	return nil
}
