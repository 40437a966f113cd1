package saga

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/build"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/internal/base/wake"
)

// list stores the times of a deadline in a stream, so that a start need not read the aggregates. It is only a cache.
//
//   - Each record has the times that have changed. When a third of them are obsolete, the list is written anew.
//   - The replica that wrote the last record writes the next. Another takes over if it has work, and the stream is
//     quiet.
//   - The times belong to one build. Another build starts with them, but its writer scans all aggregates.
//   - The records say how far that scan is, so the next writer continues it. The other replicas take its times.
//
// Other goroutines than that of run may use only follower, isComplete and wakeUp.
type list struct {
	listStream
	deadline *deadline
	follower sagalink.Listener
	build    string // identifies the function that gives the times

	isComplete atomic.Bool // the timetable covers all aggregates for this build
	isWriter   bool
	scan       *scan     // runs only in the writer
	waitsSince time.Time // since when this replica has had work while the stream was quiet; zero if it has none

	// wake lets run go on at once. wakeUp sends without blocking, and it is never closed.
	wake chan struct{}
}

const (
	syncInterval = 2 * time.Second
	patience     = 5 * syncInterval // how long a writer may be silent
	// idleInterval is the time between records without times, which only shorten the catch-up of the next start.
	idleInterval = time.Hour
)

// loadList fills the timetable from the stream. The checkpoint of the result belongs to this log.
func loadList(ctx context.Context, d *deadline) (*list, error) {
	l := &list{deadline: d, build: hash(build.ID(), d.dueName), wake: make(chan struct{}, 1)}
	l.listStream = listStream{server: d.saga.server, name: sagalink.RecordPrefix + "deadlines-" + d.fullName}

	open, err := l.skipToFirst(ctx)
	if err != nil {
		return nil, err
	}

	d.times.reset(open)
	if _, err := l.read(ctx, func(r *listRecord) { d.times.merge(r.Times, r.At) }); err != nil {
		return nil, err
	}

	if l.head.Origin == d.saga.roster.origin {
		l.isComplete.Store(l.isCurrent())
		return l, nil
	}

	// There is no list, or it was copied from another log. Its times still say where to look first.
	end, err := l.server.lastOfLog(ctx)
	if err != nil {
		return nil, err
	}
	l.head.Build = ""
	return l, l.writeChanges(ctx, end.Checkpoint(), new(eventstore.Start))
}

// isCurrent reports whether the stored list covers all aggregates for this build.
func (l *list) isCurrent() bool { return l.head.Build == l.build && l.head.Scan == nil }

func (l *list) wakeUp() { wake.Up(l.wake) }

func (l *list) run(ctx context.Context) error {
	s := l.deadline.saga
	defer l.stopScan()

	ticker := time.NewTicker(syncInterval)
	defer ticker.Stop()

	var failing throttle.Reminder
	for ctx.Err() == nil {
		switch err := l.sync(ctx); {
		case err == nil:
			failing.Over()
		case isPermanent(err) && !errors.Is(err, eventstore.ErrNotAuthenticated):
			// Rejected credentials are left out, because listeners outlast a change of credentials too.
			return s.logFailure(ctx, err)
		default:
			s.warnOfFailure(ctx, &failing, "save its deadlines", err)
		}

		select {
		case <-ticker.C:
		case <-l.wake:
		case <-ctx.Done():
		}
	}
	return nil
}

// sync reads what other replicas have written, and writes if it is the turn of this one.
func (l *list) sync(ctx context.Context) error {
	if err := l.readOthers(bookkeeping.Mark(ctx)); err != nil {
		return err
	}

	progress, err := l.follower.Progress(ctx)
	if err != nil || ordering.Before(progress.At, l.head.At) || !l.isTurn(progress.At) {
		return err
	}

	// After a restore, the follower takes a while to fail. Meanwhile, the times may come from events that are gone.
	if _, err := l.follower.Reached(ctx); err != nil {
		return err
	}

	if l.isComplete.Load() {
		return l.writeComplete(bookkeeping.Mark(ctx), progress.At)
	}
	return l.writeScan(ctx, progress.At)
}

func (l *list) readOthers(ctx context.Context) error {
	times := &l.deadline.times
	hasChanged, err := l.read(ctx, func(r *listRecord) {
		if r.Build == l.build && !l.isComplete.Load() {
			times.merge(r.Times, r.At)
			l.isComplete.Store(l.isCurrent())
		}
	})

	if hasChanged {
		l.isWriter = false
		l.waitsSince = time.Time{}
		l.stopScan()
	}
	if !l.isWriter {
		times.forgetChanges(l.head.At)
	}
	return err
}

// isTurn reports whether this replica should write, now that its follower is at a checkpoint.
func (l *list) isTurn(at eventstore.Checkpoint) bool {
	needsScan := !l.isComplete.Load()
	_, changes := l.deadline.times.sizes()
	isOld := l.isCurrent() && time.Since(l.written) > idleInterval && ordering.After(at, l.head.At)

	switch {
	case !needsScan && changes == 0 && !isOld:
		l.waitsSince = time.Time{}
		return false
	case l.isWriter:
		return true
	case needsScan && l.head.Scan == nil:
		// Two builds must not take turns at scanning, so only a finished list is taken at once.
		return true
	case l.waitsSince.IsZero():
		l.waitsSince = time.Now()
	}
	return time.Since(l.waitsSince) >= patience
}

// writeScan starts a scan or records its progress. It writes even without progress, to show that the writer is alive.
func (l *list) writeScan(ctx context.Context, at eventstore.Checkpoint) error {
	reached := l.interimHead().Scan
	if l.scan != nil {
		reached = l.scan.reached.Load()
	}

	if err := l.writeChanges(bookkeeping.Mark(ctx), at, reached); err != nil {
		return err
	}

	switch {
	case reached == nil:
		l.stopScan()
		l.isComplete.Store(true)
	case l.scan == nil:
		l.scan = startScan(ctx, l.deadline, *reached, at, l.wakeUp)
	}
	return nil
}

func (l *list) stopScan() {
	if l.scan != nil {
		l.scan.stop()
		l.scan = nil
	}
}

// interimHead returns the head for a record that is not the last of a write, and so must promise nothing new.
func (l *list) interimHead() listHead {
	head := l.head
	if head.Build != l.build {
		head.Origin = l.deadline.saga.roster.origin
		head.Build = l.build
		head.Scan = new(eventstore.Start)
	}
	return head
}

// writeComplete writes the changes of a complete timetable, or all its times if the list is another's or too long.
func (l *list) writeComplete(ctx context.Context, at eventstore.Checkpoint) error {
	times := &l.deadline.times
	if open, _ := times.sizes(); l.isCurrent() && l.size() <= open+open/2+minListSize {
		return l.writeChanges(ctx, at, nil)
	}

	head := l.interimHead()
	head.First = l.next()
	head.At = at
	head.Scan = nil
	if err := l.write(ctx, head, times.keys); err != nil {
		return err
	}

	l.truncate(ctx, l.deadline.saga.logger())
	return nil
}

// writeChanges records that the list covers the events before at, and how far the scan is.
func (l *list) writeChanges(ctx context.Context, at eventstore.Checkpoint, scanned *eventstore.Checkpoint) error {
	head := l.interimHead()
	head.At = at
	head.Scan = scanned
	return l.write(ctx, head, func() []string { return nil })
}

// write appends the changed times and those of further keys, and ends with a new head.
func (l *list) write(ctx context.Context, head listHead, further func() []string) error {
	times := &l.deadline.times
	changed := times.takeChanges(head.At)
	head.Open, _ = times.sizes()

	err := l.append(ctx, append(further(), changed...), times.timesOf, l.interimHead(), head)
	if err != nil {
		times.restoreChanges(changed, head.At)
		return err
	}

	l.isWriter = true
	return nil
}
