// Package compaction removes the old events of a service's entities, except for those that a read side still needs.
//
// A Compactor follows $all. It moves past an event once every read side in the store has saved a later checkpoint for
// the event's shard, and waits at the first event for which that is not so. It then truncates the entity's stream,
// keeping the configured number of events up to that one, and everything from the first event that a read side has
// skipped.
//
// Truncation only moves forward, so any number of processes can compact concurrently, and it is safe to repeat work
// after a crash.
package compaction

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

const (
	// interval is the pause before each compaction round. At startup, it gives new read sides time to register, so that
	// the events they need are kept.
	interval            = 5 * time.Second
	stepTimeout         = 5 * time.Minute  // time limit for processing one batch of events
	logInterval         = 10 * time.Minute // minimum time before the same message is logged again
	lagWarningThreshold = time.Minute      // a running shard that lags by more than this is logged
	maxStreams          = 100_000          // limits how many recently written streams are tracked in memory
)

// Compactor compacts the streams of one service. Only Stored and AddLimit may be called while Run is running.
type Compactor struct {
	client  *eventstore.Client
	service string
	keep    int64
	// existing is true if the limit c.keep is the default for all streams. If false, a stream needs its own limit.
	existing bool

	connection int64 // the client's connection number when we began reading, to detect a reconnect
	isLoaded   bool  // the saved progress has been loaded since the last reconnect
	basis      basis // the settings and read sides as last seen; a change restarts compaction
	events     *scan // reads $all to find the streams that have new events
	limits     *scan // finds changes to the entities' stream metadata in $all
	skipped    skipped
	replaced   atomic.Int64 // for the next log message: how many streams had their $maxCount removed
	logLimit   *throttle.Limiter

	mu     sync.Mutex
	stored map[string]int64 // per stream, the last event number that this process appended since the last round
}

// New returns a Compactor that keeps the last keep events of each entity, which must be at least 1.
func New(client *eventstore.Client, service string, keep int64, existing bool) *Compactor {
	return &Compactor{
		client: client, service: service, keep: keep, existing: existing, connection: private.Session(client).Connection(),
		events: &scan{client: client, prefix: service + "-"}, limits: &scan{client: client, prefix: metadataPrefix + service + "-"},
		logLimit: throttle.NewLimiter(1, logInterval), stored: make(map[string]int64),
	}
}

// Run compacts until ctx is done or the client is closed. It logs errors and retries.
func (c *Compactor) Run(ctx context.Context) {
	ctx = bookkeeping.Mark(ctx)
	for pause.For(ctx, interval) == nil {
		switch err := c.round(ctx); {
		case errors.Is(err, eventstore.ErrClosed), ctx.Err() != nil:
			return
		case err != nil && !errors.Is(err, errOutdated) && c.logLimit.Allow("failure"):
			c.log().LogAttrs(ctx, slog.LevelWarn, "compaction failed, retrying", slog.Any("err", err))
		}
	}
}

// errOutdated aborts a compaction round after a change, such as a reconnect, that makes the data it has read
// unreliable. The next round reads the data again.
var errOutdated = errors.New("the connection or the read sides have changed")

// checkConnection returns errOutdated if the client has reconnected. The server may have been restored from a backup in
// the meantime, which would invalidate what we have read.
func (c *Compactor) checkConnection() error {
	if private.Session(c.client).Connection() != c.connection {
		return errOutdated
	}
	return nil
}

// round compacts batch after batch, until it reaches the end of the log or an event that a read side still needs.
func (c *Compactor) round(ctx context.Context) error {
	c.mu.Lock()
	stored := c.stored
	c.stored = make(map[string]int64)
	c.mu.Unlock()

	if c.checkConnection() != nil {
		c.connection = private.Session(c.client).Connection()
		c.isLoaded = false
		return errOutdated
	}

	defer c.events.close()
	defer c.limits.close()
	for {
		limited, cancel := context.WithTimeout(ctx, stepTimeout)
		more, err := c.step(limited)
		if errors.Is(err, errAllDenied) {
			err = c.compactStored(limited, stored, err)
		}
		cancel()
		if !more || err != nil {
			return err
		}
	}
}

// step reads the next batch of events, and compacts the streams that they belong to. It reports whether to continue.
func (c *Compactor) step(ctx context.Context) (more bool, err error) {
	if !c.isLoaded {
		if err := c.load(ctx); err != nil {
			return false, err
		}
	}

	now, err := c.readBasis(ctx)
	if err != nil {
		return false, err
	}
	if !now.equal(c.basis) {
		c.rescan(now)
	}

	if len(c.basis.Sides) > 0 {
		if more, err := c.replaceLimits(ctx); more || err != nil {
			return more, err
		}
	}

	if err := c.events.fill(ctx); err != nil || len(c.events.waiting) == 0 {
		return false, err
	}
	handled, err := c.countHandled(ctx, c.events.waiting)
	if err != nil || handled == 0 {
		return false, err
	}

	// Read the skipped events only after the checkpoints. A read side records a skipped event before it moves its
	// checkpoint past it, so in this order we cannot miss any.
	if err := c.readSkipped(ctx); err != nil {
		return false, err
	}
	// Start over if the settings or read sides changed while we were reading. For example, a read side's list of
	// skipped events may have just been cleared, and we would then remove events that it still needs.
	if now, err = c.readBasis(ctx); err != nil || !now.equal(c.basis) {
		return err == nil, err
	}

	last := make(map[string]int64)
	for _, e := range c.events.waiting[:handled] {
		last[e.stream] = e.number
	}
	if err := c.truncateAll(ctx, last); err != nil {
		return false, err
	}

	more = handled == len(c.events.waiting) && c.events.hasMore
	c.events.advance(handled)
	return more, c.save(ctx)
}

// replaceLimits reads one batch of stream metadata, and replaces each $maxCount with a limit that we enforce ourselves.
// Otherwise, the server would remove events that a read side has not handled yet. For the same reason, it does not wait
// for read sides to catch up.
func (c *Compactor) replaceLimits(ctx context.Context) (more bool, err error) {
	if err := c.limits.fill(ctx); err != nil || len(c.limits.waiting) == 0 {
		return false, err
	}

	streams, hasPerStreamLimit := make(map[string]int64), false
	for _, e := range c.limits.waiting {
		if e.maxCount > 0 {
			streams[e.stream[len(metadataPrefix):]] = noEvent
			hasPerStreamLimit = hasPerStreamLimit || c.isPerStreamLimit(e.maxCount)
		}
	}
	if err := c.truncateAll(ctx, streams); err != nil {
		return false, err
	}

	// Scan the log from the start, to apply the new limits. Otherwise, they would apply only at a stream's next event,
	// which may never come.
	if hasPerStreamLimit {
		c.events.moveTo(history.Point{})
	}
	c.limits.advance(len(c.limits.waiting))
	if len(streams) == 0 {
		return c.limits.hasMore, nil
	}

	if n := c.replaced.Swap(0); n > 0 {
		c.log().LogAttrs(ctx, slog.LevelInfo, "compaction replaced $maxCount on entity streams because it ignores read sides", slog.Int64("entities", n))
	}
	return c.limits.hasMore, c.save(ctx)
}

// Stored records an event that this process has stored. connection identifies the client's connection before the
// command.
func (c *Compactor) Stored(stream string, number, connection int64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	last, isKnown := c.stored[stream]
	fits := isKnown || len(c.stored) < maxStreams
	if connection == private.Session(c.client).Connection() && fits {
		c.stored[stream] = max(last, number)
	}
}

// compactStored is the fallback for a user who may not read $all. It truncates only the streams that this process has
// written to. It fails if the service has read sides, because tracking their progress requires $all.
func (c *Compactor) compactStored(ctx context.Context, stored map[string]int64, denied error) error {
	now, err := c.readBasis(ctx)
	if err != nil {
		return err
	}
	if len(now.Sides) > 0 {
		return fmt.Errorf("the service has read sides, so connect as a user with permission to read $all: %w", denied)
	}

	c.rescan(now)
	return c.truncateAll(ctx, stored)
}

// rescan restarts compaction from the beginning of the log, with new settings. Events that we kept earlier may be
// removable now, for example because the read side that needed them was removed.
func (c *Compactor) rescan(now basis) {
	c.basis = now
	c.skipped = newSkipped()
	c.events.moveTo(history.Point{})
	c.limits.moveTo(history.Point{})
}

// basis holds the inputs that decide which events must be kept: the retention settings and the read sides. When it
// changes, compaction starts over from the beginning of the log.
type basis struct {
	Keep     int64 `json:"keep"`
	Existing bool  `json:"existing,omitempty"`
	// Sides maps each read side to the truncation point ($tb) of the stream that lists its skipped events.
	Sides map[string]int64 `json:"sides,omitempty"`
}

func (b basis) equal(other basis) bool {
	return b.Keep == other.Keep && b.Existing == other.Existing && maps.Equal(b.Sides, other.Sides)
}

// progress records how far compaction has scanned the log, so that it can resume after a restart. It is only an
// optimization: without it, the scans start from the beginning.
type progress struct {
	basis
	Events position `json:"events"`
	Limits position `json:"limits"`
}

// position is the JSON form of a position in $all. Its ID is a fingerprint, used to detect a restored backup.
type position struct {
	At eventstore.Checkpoint `json:"at"`
	ID string                `json:"id,omitempty"`
}

func (c *Compactor) progressStream() string { return c.service + "~compaction" }

// load reads compaction's saved progress, so that it continues where it left off. If a saved position is no longer
// valid, as after restoring a backup, reading starts from the beginning of the log.
func (c *Compactor) load(ctx context.Context) error {
	var p progress
	if _, err := layout.LastStored(ctx, c.client, c.progressStream(), &p); err != nil {
		return err
	}

	for s, stored := range map[*scan]position{c.events: p.Events, c.limits: p.Limits} {
		point := history.Parse(stored.At, stored.ID)
		ok, err := c.isInHistory(ctx, point)
		if err != nil {
			return err
		}
		if !ok {
			point = history.Point{}
		}
		s.moveTo(point)
	}

	c.basis = p.basis
	c.skipped = newSkipped()
	c.isLoaded = true
	return nil
}

func (c *Compactor) save(ctx context.Context) error {
	events, limits := c.events.done, c.limits.done
	p := progress{c.basis, position{events.Checkpoint, events.ID()}, position{limits.Checkpoint, limits.ID()}}
	written, err := c.client.AppendOne(ctx, c.progressStream(), eventstore.Any, eventstore.JSONEvent("compaction", p))
	if err == nil && written.Last%keptProgress == 0 {
		bookkeeping.Limit(ctx, c.client, c.progressStream(), keptProgress, leader)
	}
	return err
}

// keptProgress is how many progress records the server keeps. It is the $maxCount of their stream.
const keptProgress = 10

// isInHistory reports whether the saved position p is still valid. It may not be after a backup has been restored.
func (c *Compactor) isInHistory(ctx context.Context, p history.Point) (bool, error) {
	all := history.Stream{Client: c.client, Name: eventstore.AllStreams, Options: []eventstore.CallOption{leader}}
	result, err := all.Check(ctx, p.Fingerprint)
	if result == history.Unknown {
		return false, asAllDenied(err)
	}
	return result.Holds(), nil
}

var leader = eventstore.RequireLeader(true)

func (c *Compactor) log() *slog.Logger { return c.client.Logger() }
