package health

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

var (
	// patchStream matches the checkpoint streams of Listener.RunPatch, a one-off job that reprocesses old events.
	patchStream = regexp.MustCompile(`./patch(-until)?/.`)
	// generationStream matches "name/3", the checkpoint stream for generation 3 of a feed (one build of a search
	// index). The submatch is "name", the stream with the lease that all generations of that feed share.
	generationStream = regexp.MustCompile(`(?s)^(.+)/\d+$`)
)

// storedListener is the last known state of a listener, as read from the server.
type storedListener struct {
	checkpoints.Record

	stream    string
	written   time.Time // when the record was written; for a generation of a feed, when the feed's lease was
	usesLease bool      // the listener acquires a lease when it runs
	feed      string    // for a generation of a feed, the stream that stores the feed's lease
	// leader is set for a listener of a saga's calls, if the lease under which it works has ended.
	leader *storedListener

	readErr       error // why readEach could not read the stream
	isUnrequested bool  // it is a build that the user has not named, and is checked only to judge those that were named
}

// hasValidLease reports whether an instance of the listener holds an unexpired lease.
func (l *storedListener) hasValidLease() bool {
	return l.Lease != uuid.Nil && time.Since(l.written).Milliseconds() <= l.TTL
}

func (l *storedListener) isReport() bool {
	return l.Listener != nil && strings.HasPrefix(l.stream, checkpoints.ReportPrefix)
}

// isStopped reports whether the record shows that no instance of the listener is running.
func (l *storedListener) isStopped() bool {
	d := l.Listener
	switch {
	case l.leader != nil:
		return true
	// A status report has no expiry, so we only know that the listener has stopped if the report says so.
	case l.isReport():
		return d.State == checkpoints.Exited || d.State == checkpoints.Failed
	case d != nil && d.Stuck != "" && d.State != checkpoints.Failed && time.Since(l.written) < standbyGrace:
		return false
	}
	return l.usesLease && !l.hasValidLease()
}

// standbyGrace is how long we wait before we call a failing listener stopped. A listener that keeps failing on an event
// releases its lease on purpose, to let another instance try. Until that one takes over, it only looks stopped.
const standbyGrace = 30 * time.Second

// maxReportDelay is the longest that a healthy, caught-up listener may take to report new progress.
const maxReportDelay = checkpoints.CalmReportInterval + 2*watchTime

// isReplacedBy reports whether other is newer information about the same listener. A listener can write to two streams,
// one for its checkpoint and one for its status, but we want to list it only once.
func (l *storedListener) isReplacedBy(other storedListener) bool { //nolint:gocritic // for slices.ContainsFunc
	if l.isReport() == other.isReport() || l.Listener == nil || other.Listener == nil {
		return false
	}

	isSame := l.Listener.Name == other.Listener.Name && l.Listener.Stream == other.Listener.Stream
	lead := other.written.Sub(l.written) + time.Duration(other.TTL-l.TTL)*time.Millisecond
	return isSame && cmp.Or(cmp.Compare(lead, 0), cmp.Compare(other.stream, l.stream)) > 0
}

func (k *check) checkListeners(ctx context.Context, projections []admin.Projection) {
	if k.Client == nil {
		k.markUnchecked("Listeners", errNoClient)
		return
	}

	streams, isSearched := k.requested, false
	if len(streams) == 0 {
		streams, isSearched = k.findListeners(ctx, projections)
	}
	found := k.readEach(ctx, streams)
	if len(k.requested) > 0 && needsBuilds(found) {
		found = k.addBuilds(ctx, found, projections)
	}
	if isSearched {
		k.report.Hint = "A listener is shown only if it reports to this server. If one is missing, set Report in its listener.Config."
	}

	feeds := map[string]bool{}
	for i := range found {
		feeds[found[i].feed] = true
		k.addIfUnread(&found[i])
	}
	listed := slices.DeleteFunc(slices.Clone(found), func(l storedListener) bool {
		return l.written.IsZero() || feeds[l.stream] || slices.ContainsFunc(found, l.isReplacedBy)
	})
	for _, r := range k.checkEach(ctx, listed) {
		if !r.stored.isUnrequested {
			k.add(r.Item)
		}
	}
}

// readEach reads the last known state of the listener in each stream. Where there is none, written is zero.
func (k *check) readEach(ctx context.Context, streams []string) []storedListener {
	found := make([]storedListener, 0, len(streams))
	for _, stream := range slices.Compact(slices.Sorted(slices.Values(streams))) {
		found = append(found, storedListener{stream: stream})
	}
	each(found, func(l *storedListener) {
		k.withSlot(func() { l.readErr = k.read(ctx, l) })
	})

	// Two streams can lead to the same report.
	slices.SortFunc(found, func(a, b storedListener) int { return cmp.Compare(a.stream, b.stream) })
	return slices.CompactFunc(found, func(a, b storedListener) bool { return a.stream == b.stream })
}

// addIfUnread adds an item to the report if the state of a listener could not be read. Finding nothing is an error only
// if the user named this listener.
func (k *check) addIfUnread(l *storedListener) {
	item := Item{Kind: Listener, Name: l.stream, CheckpointStream: l.stream}
	switch {
	case l.readErr != nil:
		item.set(Unknown, false, "Its checkpoint could not be read.")
		k.addUnknown("The state", &item, l.readErr)
		k.add(item)
		k.mu.Lock()
		defer k.mu.Unlock()
		k.report.Incomplete = true
	case l.written.IsZero() && len(k.requested) > 0:
		item.set(Missing, true, "This stream contains no checkpoint, and no model of this name was found; "+
			"start the listener, or check the store's prefix and the listener's name.")
		k.add(item)
	}
}

// checkEach checks the listeners concurrently, and then marks those that are old builds of a model.
func (k *check) checkEach(ctx context.Context, listeners []storedListener) []*ListenerReport {
	reports := make([]*ListenerReport, len(listeners))
	var running sync.WaitGroup
	for i := range listeners {
		running.Go(func() { reports[i] = new(k.checkListener(ctx, listeners[i])) })
	}
	running.Wait()

	markOldBuilds(reports)
	return reports
}

// read fills l with the latest state stored in the stream l.stream. If that fails, l is unchanged.
func (k *check) read(ctx context.Context, l *storedListener) error {
	own, err := k.readStream(ctx, l.stream)
	if err != nil {
		return err
	}

	if own.worksUnderLeader() {
		return k.readCalls(ctx, &own, l)
	}

	// A stream such as "name/3" may hold only the checkpoint for one generation of a feed. Get its lease from "name".
	if m := generationStream.FindStringSubmatch(l.stream); m != nil && !own.written.IsZero() && !own.usesLease {
		feed, err := k.readStream(ctx, m[1])
		if err != nil {
			return err
		}
		if feed.usesLease && feed.Checkpoint == nil {
			own.feed = m[1]
			own.usesLease = true
			own.written = feed.written
			own.Lease = feed.Lease
			own.Owner = feed.Owner
			own.TTL = feed.TTL
		}
	}

	*l = own
	return nil
}

// readStream returns the state that a listener last saved in a stream. If we should not list it, written is zero.
func (k *check) readStream(ctx context.Context, stream string) (storedListener, error) {
	l := storedListener{stream: stream}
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
			l.Record = *r
			l.written = page.Events[i].Original().Created
		}
		l.usesLease = l.usesLease || r.TTL > 0
	}

	if l.Checkpoint != nil && !l.isReport() {
		state, notState := checkpoints.Decode(*l.Checkpoint) // fails if the record only announces an instance
		switch {
		case notState == nil && !state.IsPartitioned():
		// The user named a partitioned listener. These always write a status report, so read that instead.
		case l.Listener != nil && slices.Contains(k.requested, stream):
			return k.readStream(ctx, checkpoints.ReportPrefix+l.Listener.Name)
		default:
			return storedListener{stream: stream}, err
		}
	}

	if l.Listener == nil && !l.usesLease && (l.Checkpoint == nil || patchStream.MatchString(stream)) {
		l.written = time.Time{}
	}
	return l, err
}

func (k *check) checkListener(ctx context.Context, first storedListener) ListenerReport { //nolint:gocritic // a copy, because others read the original
	l := &first
	if l.deadlines() != nil {
		return k.checkDeadline(ctx, l)
	}

	var s sample
	refresh := func() bool {
		now := *l
		if err := k.read(ctx, &now); err != nil {
			k.addUnknown("The progress", &s.Item, err)
			return false
		}
		if !now.written.IsZero() { // keep the old record if the listener has just been deleted
			now.isUnrequested = l.isUnrequested
			*l = now
			s = k.listenerSample(ctx, &now)
		}
		return true
	}

	k.withSlot(func() { s = k.listenerSample(ctx, l) })

	// The listener may be in the middle of a failover. Give another instance time to take over, then look again.
	handover := min(2*watchTime, k.stalledAfter())
	left := min(handover-time.Since(l.holder().written), handover)
	if l.isStopped() && s.mayHaveBacklog() && left > 0 && pause.For(ctx, left) == nil {
		k.withSlot(func() { refresh() })
	}

	p := isUnclear
	if s.Lag != nil && !l.isStopped() {
		p = k.watch(ctx, &s, refresh)
	}

	r := ListenerReport{Item: s.Item}
	var failures finding
	if l.Listener != nil {
		k.withSlot(func() { failures = k.checkFailures(ctx, &r, l.Listener) })
		r.rankCauses()
	}

	classifyListener(&r.Item, l, p)
	r.addFinding(failures)
	if l.Listener != nil {
		addProgress(&r.Item, l.Listener)
	}
	r.describe(l)

	// Hide the lag if the listener filters events with a Pick function. We would also count the events that it ignores.
	if d := l.Listener; d != nil && d.Picks && r.mayHaveBacklog() {
		r.Lag = nil
		r.LagIsLowerBound = false
		r.OldestWaiting = time.Time{}
		k.addUnknown("The lag", &r.Item, errors.New("only the listener knows which events its Pick function selects"))
	}
	return r
}

// listenerSample measures a listener's lag and progress. The lag is nil if it cannot be determined.
func (k *check) listenerSample(ctx context.Context, l *storedListener) sample {
	s := sample{Item: Item{Kind: Listener, Name: l.stream, CheckpointStream: l.stream}}
	d := l.Listener
	if d == nil {
		k.addUnknown("The lag", &s.Item, errors.New("the checkpoint does not record which stream it belongs to, as with older releases and chief"))
		return s
	}

	s.Name = d.Name
	if d.Build != nil {
		s.Model = d.Build.Model
	}
	s.Stream = d.Stream
	if d.OnlyLeads {
		s.Lag = new(int64)
		return s
	}

	s.progressed = d.Advanced
	s.counters = map[string]int64{"position": counterOf(l.Reached())}

	isRunning := l.isReport() || l.hasValidLease() || l.worksUnderLeader()
	isCaughtUp := d.State == checkpoints.CaughtUp && isRunning && l.feed == "" && l.leader == nil
	// Trust a recent status report that shows no problem, even if its position is old. If the listener had fallen
	// behind since then, it would have sent a new report at once.
	isRecentlyHealthy := l.isReport() && d.Problem == "" && time.Since(l.written) < maxReportDelay
	// We cannot count the lag of a listener that filters with a Pick function. Take its word while its lease is valid.
	isConfirmedByLease := d.Picks && l.hasValidLease()
	switch {
	case d.State == checkpoints.Starting && l.Checkpoint == nil: // lag unknown: the checkpoint may be elsewhere
		return s
	case isConfirmedByLease && isCaughtUp, isRecentlyHealthy && isCaughtUp:
		s.Lag = new(int64)
		return s
	case isCaughtUp:
		s.progressed = l.written
	}

	q := d.Waiting(l.Position())
	b, err := k.count(ctx, q)
	if err == nil && b.Events == 0 && b.IsLowerBound && l.isReport() {
		// We ran out of time before finding a waiting event, so search backward from the end. An idle listener does not
		// update its reported position, so a long run of filtered-out events may lie between it and any new event.
		q.Backward = true
		b, err = k.count(ctx, q)
		if b.Events == 0 {
			s.progressed = time.Now()
		}
	}

	mayBeSkipped := d.Picks && isCaughtUp && b.Events > 0
	switch {
	case err != nil:
		k.addUnknown("The lag", &s.Item, err)
	// The listener may have just filtered these events out. Assume no lag until its next status report is due.
	case mayBeSkipped && time.Since(b.Oldest) < maxReportDelay:
		s.Lag = new(int64)
	// Leave the lag unknown. Older releases do not report events that they filter out, so these may only seem to wait.
	case mayBeSkipped && !d.ReportsLeftOut:
	default:
		s.addBacklog(&b)
	}
	return s
}
