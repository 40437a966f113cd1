package health

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

var (
	// patchStream matches the streams in which a patch saves its progress.
	patchStream = regexp.MustCompile(`./patch(-until)?/.`)
	// generationStream matches the streams of the generations of a feed. The stream in the first group has their lease.
	generationStream = regexp.MustCompile(`(?s)^(.+)/\d+$`)
)

// stored is what the server has about a listener.
type stored struct {
	checkpoints.Record

	stream   string
	written  time.Time // of the record, or of that with the lease
	isLeased bool      // it takes a lease when it runs
	feed     string    // the stream that has the lease, if it is a generation of a feed
}

// isHeld reports whether an instance has the lease.
func (l *stored) isHeld() bool {
	return l.Lease != uuid.Nil && time.Since(l.written).Milliseconds() <= l.TTL
}

func (k *check) checkListeners(ctx context.Context, projections []admin.Projection) {
	if k.Client == nil {
		k.fail("Listeners", errNoClient)
		return
	}
	streams := slices.Clone(k.Listeners)
	if len(streams) == 0 {
		streams = k.findListeners(ctx, projections)
	}
	slices.Sort(streams)
	found := make([]stored, 0, len(streams))
	for _, stream := range slices.Compact(streams) {
		found = append(found, stored{stream: stream})
	}
	each(found, func(l *stored) { k.limited(func() { k.load(ctx, l) }) })
	feeds := map[string]bool{}
	for i := range found {
		feeds[found[i].feed] = true
	}
	each(found, func(l *stored) {
		if !l.written.IsZero() && !feeds[l.stream] {
			k.add(k.checkListener(ctx, l))
		}
	})
}

// load reads a listener. If there is none, written stays zero.
func (k *check) load(ctx context.Context, l *stored) {
	item := Item{Kind: Listener, Name: l.stream, CheckpointStream: l.stream}
	switch err := k.read(ctx, l); {
	case err != nil:
		item.set(Unknown, false, "Its checkpoint could not be read.")
		k.noteUnknown("The state", &item, err)
		k.add(item)
		k.mu.Lock()
		defer k.mu.Unlock()
		k.report.Incomplete = true
	case l.written.IsZero() && len(k.Listeners) > 0:
		item.set(Missing, true, "This stream contains no checkpoint; start the listener, or check the store's prefix and the listener's name.")
		k.add(item)
	}
}

// read replaces l with what its stream has now, unless that fails.
func (k *check) read(ctx context.Context, l *stored) error {
	own, err := k.readStream(ctx, l.stream)
	if m := generationStream.FindStringSubmatch(l.stream); m != nil && err == nil && !own.written.IsZero() && !own.isLeased {
		var feed stored
		if feed, err = k.readStream(ctx, m[1]); feed.isLeased && feed.Checkpoint == nil {
			own.feed, own.isLeased, own.written, own.Lease, own.Owner, own.TTL = m[1], true, feed.written, feed.Lease, feed.Owner, feed.TTL
		}
	}
	if err == nil {
		*l = own
	}
	return err
}

func (k *check) readStream(ctx context.Context, stream string) (stored, error) {
	l := stored{stream: stream}
	page, err := k.Client.ReadPage(ctx, stream, eventstore.End, checkpoints.Kept, k.readOptions(eventstore.Backward())...)
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrStreamDeleted) {
		return l, nil
	}
	for i := range page.Events {
		r := decode(page.Events[i].Original())
		if r == nil {
			break
		}
		if i == 0 {
			l.Record, l.written = *r, page.Events[i].Original().Created
		}
		l.isLeased = l.isLeased || r.TTL > 0
	}
	if l.Listener == nil && !l.isLeased && (l.Checkpoint == nil || patchStream.MatchString(stream)) {
		l.written = time.Time{}
	}
	return l, err
}

func (k *check) checkListener(ctx context.Context, l *stored) Item {
	var s sample
	again := func() bool {
		now := *l
		if err := k.read(ctx, &now); err != nil {
			k.noteUnknown("The progress", &s.Item, err)
			return false
		}
		if !now.written.IsZero() { // otherwise it was just removed
			*l, s = now, k.listenerSample(ctx, &now)
		}
		return true
	}
	k.limited(func() { s = k.listenerSample(ctx, l) })
	handover := min(watchTime, k.stalledAfter())
	if left := handover - time.Since(l.written); l.isLeased && !l.isHeld() && s.mayWait() && left > 0 && pause.For(ctx, min(left, handover)) == nil {
		k.limited(func() { again() }) // another instance may be taking over
	}
	p := isUnclear
	if s.Lag != nil && (l.isHeld() || !l.isLeased) {
		p = k.watch(ctx, &s, again)
	}
	judgeListener(&s.Item, l, p)
	if d := l.Listener; d != nil && d.Picks && s.mayWait() { // the count includes events that the listener leaves out
		s.Lag, s.LagIsLowerBound, s.OldestWaiting = nil, false, time.Time{}
		k.noteUnknown("The lag", &s.Item, errors.New("only the listener knows which events its Pick function selects"))
	}
	return s.Item
}

func (k *check) listenerSample(ctx context.Context, l *stored) sample {
	s := sample{Item: Item{Kind: Listener, Name: l.stream, CheckpointStream: l.stream}}
	d := l.Listener
	if d == nil {
		k.noteUnknown("The lag", &s.Item, errors.New("the checkpoint does not record which stream it belongs to, as with older releases and chief"))
		return s
	}
	s.Name, s.Stream, s.progressed = d.Name, d.Stream, d.Advanced
	s.counters = map[string]int64{"position": counterOf(l.Reached())}
	isCaughtUp := d.State == checkpoints.CaughtUp && l.isHeld() && l.feed == ""
	switch {
	case d.State == checkpoints.Starting && l.Checkpoint == nil: // it may be a feed, whose generations have the checkpoints
		return s
	case d.Picks && isCaughtUp:
		s.Lag = new(int64)
		return s
	case isCaughtUp:
		s.progressed = l.written
	}
	if b, err := k.count(ctx, backlog.Query{Stream: d.Stream, From: l.Position(), Where: d.Filter.Where()}); err != nil {
		k.noteUnknown("The lag", &s.Item, err)
	} else {
		s.addBacklog(&b)
	}
	return s
}

func judgeListener(item *Item, l *stored, p pace) {
	d := l.Listener
	if d == nil {
		d = &checkpoints.Listener{}
	}
	trouble, advice := "", "look for a handler that hangs"
	switch {
	case d.State == checkpoints.Paused:
		trouble, advice = "it is paused", "resume it"
	case d.Problem != "":
		trouble, advice = fmt.Sprintf("it reports that %.100s", d.Problem), "check its log"
	}
	switch {
	case l.isLeased && !l.isHeld():
		judgeStopped(item, l)
	case item.Lag == nil && l.isHeld():
		item.set(Unknown, false, "It is running as %.100q, but its progress is unknown.", l.Owner)
	case item.Lag == nil:
		item.set(Unknown, false, "Its checkpoint was saved %s ago, but whether it is still running is unknown.", Age(time.Since(l.written)))
	case !l.isLeased:
		item.setPace(p, "Its checkpoint is not advancing; make sure that it is running, and check its log.")
	case trouble == "":
		item.setPace(p, fmt.Sprintf("It is running as %.100q, but is making no progress; %s.", l.Owner, advice))
	default:
		item.setPace(p, fmt.Sprintf("It is running as %.100q, but %s; %s.", l.Owner, trouble, advice))
		if item.Verdict == OK && item.mayWait() {
			item.Detail = fmt.Sprintf("No event has been waiting long, but %s.", trouble)
		}
	}
}

func judgeStopped(item *Item, l *stored) {
	what := fmt.Sprintf("It exited %s ago", Age(time.Since(l.written)))
	if l.Lease != uuid.Nil {
		what = fmt.Sprintf("Its instance %.100q was last seen %s ago", l.Owner, Age(time.Since(l.written)))
	}
	switch {
	case l.Listener != nil && l.Listener.State == checkpoints.Failed: // also with a checkpoint beyond the end, where nothing waits
		item.set(Stopped, true, "%s with an error; check its log, fix the cause, and restart it.", what)
	case item.mayWait():
		item.set(Stopped, true, "%s; start it, or delete the stream %q if it is no longer needed.", what, l.stream)
	default:
		item.set(Stopped, false, "%s, but no events are waiting yet.", what)
	}
}
