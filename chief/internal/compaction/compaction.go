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
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

const (
	interval    = 5 * time.Second  // between two rounds. In this time, new read sides can enter themselves in the store
	stepTimeout = 5 * time.Minute  // of a step, which has at most batchEvents
	reminder    = 10 * time.Minute // between two equal messages in the log
	patience    = time.Minute      // how far a running shard may lag before the log names it
	mostStreams = 100_000          // in Compactor.stored
)

// Compactor compacts the streams of one service. Only Stored and AddLimit may be called while Run is running.
type Compactor struct {
	client  *eventstore.Client
	service string
	keep    int64
	// existing says that keep applies to each stream without a limit. Otherwise such a stream keeps all events.
	existing bool

	connection int64 // on which the scans have read their events
	isLoaded   bool  // load has succeeded on this connection
	basis      basis // for which the scans have done their work
	events     *scan // of the entities
	limits     *scan // of their metadata
	skipped    skipped
	replaced   atomic.Int64 // how many $maxCount were replaced since the last message
	logLimit   *throttle.Limiter

	mu     sync.Mutex
	stored map[string]int64 // the last event of each stream that this process has written since the last round
}

// New returns a Compactor that keeps the last keep events of each entity, which must be at least 1.
func New(client *eventstore.Client, service string, keep int64, existing bool) *Compactor {
	return &Compactor{
		client: client, service: service, keep: keep, existing: existing, connection: client.Transport().Connection(),
		events: &scan{client: client, prefix: service + "-"}, limits: &scan{client: client, prefix: metadataPrefix + service + "-"},
		logLimit: throttle.NewLimiter(1, reminder), stored: make(map[string]int64),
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

// errOutdated ends a round whose reads may no longer be true.
var errOutdated = errors.New("the connection or the read sides have changed")

// checkConnection returns errOutdated after a new connection, because the server may run on a backup now.
func (c *Compactor) checkConnection() error {
	if c.client.Transport().Connection() != c.connection {
		return errOutdated
	}
	return nil
}

// round does all that can be done now.
func (c *Compactor) round(ctx context.Context) error {
	c.mu.Lock()
	stored := c.stored
	c.stored = make(map[string]int64)
	c.mu.Unlock()
	if c.checkConnection() != nil {
		c.connection, c.isLoaded = c.client.Transport().Connection(), false
		return errOutdated
	}
	defer c.events.close()
	defer c.limits.close()
	for {
		limited, cancel := context.WithTimeout(ctx, stepTimeout)
		more, err := c.step(limited)
		if errors.Is(err, errNoAll) {
			err = c.compactStored(limited, stored, err)
		}
		cancel()
		if !more || err != nil {
			return err
		}
	}
}

// step handles one batch of events, and reports whether another one is ready.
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
		c.beginAgain(now)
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
	// A link is stored before the checkpoint passes its event, so the links are read after the checkpoints.
	if err := c.readSkipped(ctx); err != nil {
		return false, err
	}
	// A replay or a restart may have removed links before they were read.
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
	c.events.pass(handled)
	return more, c.save(ctx)
}

// replaceLimits handles one batch of metadata. It does not wait for the read sides, because a $maxCount does not either.
func (c *Compactor) replaceLimits(ctx context.Context) (more bool, err error) {
	if err := c.limits.fill(ctx); err != nil || len(c.limits.waiting) == 0 {
		return false, err
	}
	streams, hasOwnLimit := make(map[string]int64), false
	for _, e := range c.limits.waiting {
		if e.maxCount > 0 {
			streams[e.stream[len(metadataPrefix):]] = noEvent
			hasOwnLimit = hasOwnLimit || c.isOwn(e.maxCount)
		}
	}
	if err := c.truncateAll(ctx, streams); err != nil {
		return false, err
	}
	if hasOwnLimit { // the entity may get no further event
		c.events.moveTo(history.Point{})
	}
	c.limits.pass(len(c.limits.waiting))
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
	if connection == c.client.Transport().Connection() && (isKnown || len(c.stored) < mostStreams) {
		c.stored[stream] = max(last, number)
	}
}

// compactStored is for a user who may not read $all. Without read sides, it is enough to know the commands of this process.
func (c *Compactor) compactStored(ctx context.Context, stored map[string]int64, denied error) error {
	now, err := c.readBasis(ctx)
	if err != nil {
		return err
	}
	if len(now.Sides) > 0 {
		return fmt.Errorf("the service has read sides, so connect as a user with permission to read $all: %w", denied)
	}
	c.beginAgain(now)
	return c.truncateAll(ctx, stored)
}

// beginAgain moves the scans to the start, because events that were kept may be removable with another basis.
func (c *Compactor) beginAgain(now basis) {
	c.basis, c.skipped = now, newSkipped()
	c.events.moveTo(history.Point{})
	c.limits.moveTo(history.Point{})
}

// basis is what decides how far a stream is truncated after an event.
type basis struct {
	Keep     int64 `json:"keep"`
	Existing bool  `json:"existing,omitempty"`
	// Sides has all read sides, each with the $tb of its skipped events.
	Sides map[string]int64 `json:"sides,omitempty"`
}

func (b basis) equal(other basis) bool {
	return b.Keep == other.Keep && b.Existing == other.Existing && maps.Equal(b.Sides, other.Sides)
}

// progress is the data of the events in the progressStream. It only saves work: without it, the scans begin at the start.
type progress struct {
	basis
	Events place `json:"events"`
	Limits place `json:"limits"`
}

// place is a history.Point.
type place struct {
	At eventstore.Checkpoint `json:"at"`
	ID string                `json:"id,omitempty"`
}

func (c *Compactor) progressStream() string { return c.service + "~compaction" }

// load moves the scans to the stored progress, if the server has the events before it.
func (c *Compactor) load(ctx context.Context) error {
	var p progress
	if _, err := layout.LastStored(ctx, c.client, c.progressStream(), &p); err != nil {
		return err
	}
	for s, stored := range map[*scan]place{c.events: p.Events, c.limits: p.Limits} {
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
	c.basis, c.skipped, c.isLoaded = p.basis, newSkipped(), true
	return nil
}

func (c *Compactor) save(ctx context.Context) error {
	events, limits := c.events.done, c.limits.done
	p := progress{c.basis, place{events.Checkpoint, events.ID()}, place{limits.Checkpoint, limits.ID()}}
	written, err := c.client.AppendOne(ctx, c.progressStream(), eventstore.Any, eventstore.JSONEvent("compaction", p))
	if err == nil && written.Last%keptProgress == 0 {
		bookkeeping.Limit(ctx, c.client, c.progressStream(), keptProgress, leader)
	}
	return err
}

// keptProgress is the $maxCount of the progressStream.
const keptProgress = 10

// isInHistory returns false for a point among events that the restore of a backup has lost.
func (c *Compactor) isInHistory(ctx context.Context, p history.Point) (bool, error) {
	all := history.Stream{Client: c.client, Name: eventstore.AllStreams, Options: []eventstore.CallOption{leader}}
	verdict, err := all.Check(ctx, p.Fingerprint)
	if verdict == history.Unknown {
		return false, asNoAll(err)
	}
	return verdict.Holds(), nil
}

var leader = eventstore.RequireLeader(true)

func (c *Compactor) log() *slog.Logger { return c.client.Logger() }
