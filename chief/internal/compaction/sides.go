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

// agreement is the stored record that lists a service's read sides and the state of their shards. Package readside
// writes it and documents its fields. Only the fields that compaction needs are decoded here.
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

// countHandled returns the largest n for which all read sides have handled or skipped events[:n].
func (c *Compactor) countHandled(ctx context.Context, events []event) (int, error) {
	// Read the read sides' state first, and their checkpoints afterward. Say a read side is told to start over: it
	// rewinds its checkpoint, and then clears the request from its state. In the opposite order, we could see the old
	// checkpoint and no request, and remove events that it needs.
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

// readCheckpoint returns how far one shard of a read side has processed $all. If the shard has been told to process all
// events again, it returns the start of the log.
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
		return eventstore.Start, err // a checkpoint that a restored backup made invalid counts as no progress
	}
	return saved.At, nil
}

// logWait warns that compaction is stuck, because the read side id has not handled the event next. A short delay is
// normal, so a recent event causes a warning only if the read side's shard is paused or stopped.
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

// skipped caches the events that read sides have failed to handle and skipped. Compaction must keep those events, so
// that an operator can replay them later. The cache only grows, until compaction starts over.
type skipped struct {
	numbers map[string][]int64 // the skipped event numbers of each entity stream
	count   int                // the total number of skipped events
	next    map[string]int64   // per read side, how far we have read the stream that lists the events it skipped
}

const maxSkipped = 100_000

func newSkipped() skipped {
	return skipped{numbers: make(map[string][]int64), next: make(map[string]int64)}
}

// readSkipped adds newly skipped events to c.skipped. Each read side lists them as links in a stream of its own.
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
