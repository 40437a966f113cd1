// Package cursor owns a position in a stream, and decides when it is saved. A session, a patch and a replay each have
// one cursor.
package cursor

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// Schedule says when a cursor is saved. Its times count from the start of the last attempt to save.
type Schedule struct {
	Events int // a save is due after this many events
	// Pause delays that save during a backlog, in which a fast handler would spend most of its time waiting for saves.
	Pause time.Duration
	After time.Duration // a save is due after this time, however few events there were; 0 for never
}

// Cursor is the position after the last handled event. It is not safe for concurrent use.
type Cursor struct {
	schedule Schedule
	write    func(context.Context, history.Point) error

	point     history.Point
	isUnsaved bool
	events    int       // how many events were passed since triedAt
	triedAt   time.Time // when the last attempt to save started
}

// New returns a cursor at a position that needs no save. It calls write to save later ones.
func New(at history.Point, schedule Schedule, write func(context.Context, history.Point) error) Cursor {
	return Cursor{schedule: schedule, write: write, point: at, triedAt: time.Now()}
}

// Point returns the position.
func (c *Cursor) Point() history.Point { return c.point }

// IsUnsaved reports whether the cursor has advanced since its last successful save.
func (c *Cursor) IsUnsaved() bool { return c.isUnsaved }

// MoveTo moves the cursor to a position that needs no save, such as one that a transaction has stored.
func (c *Cursor) MoveTo(to history.Point) { c.point = to }

// Advance moves the cursor past a number of events, to a position that must be saved.
func (c *Cursor) Advance(to history.Point, events int) {
	c.point = to
	c.isUnsaved = true
	c.events += events
}

// IsDue reports whether the schedule asks for a save. isCaughtUp says that there is no backlog.
func (c *Cursor) IsDue(isCaughtUp bool) bool {
	if c.events < c.schedule.Events {
		return c.IsDueWithin(0)
	}
	return isCaughtUp || time.Since(c.triedAt) >= c.schedule.Pause || c.IsDueWithin(0)
}

// IsDueWithin reports whether Schedule.After runs out within d.
func (c *Cursor) IsDueWithin(d time.Duration) bool {
	return c.schedule.After > 0 && time.Since(c.triedAt)+d >= c.schedule.After
}

// Save writes the position if it is unsaved. The schedule starts over even if that fails.
func (c *Cursor) Save(ctx context.Context) error {
	if !c.isUnsaved {
		return nil
	}
	c.events = 0
	c.triedAt = time.Now()

	err := c.write(ctx, c.point)
	c.isUnsaved = err != nil
	return err
}

// SaveDuring saves during the wait for a retry, with a time limit, because a store that blocks must not end the
// retries. The limit can be longer than the wait, or a slow store would never get to save.
func (c *Cursor) SaveDuring(ctx context.Context, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, max(wait, timing.LastSave))
	defer cancel()
	return c.Save(ctx)
}
