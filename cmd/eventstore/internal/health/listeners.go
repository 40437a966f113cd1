package health

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

var (
	// patchStream matches the streams in which a patch saves its progress.
	patchStream = regexp.MustCompile(`./patch(-until)?/.`)
	// generationStream matches the checkpoint stream of one generation of a feed. The submatch is the feed's own
	// stream, which stores the lease for all its generations.
	generationStream = regexp.MustCompile(`(?s)^(.+)/\d+$`)
)

// storedListener is the latest checkpoint or status report that a listener has written to the server.
type storedListener struct {
	checkpoints.Record

	stream    string
	written   time.Time // when the record was written; a generation of a feed uses the time of the feed's lease
	usesLease bool      // the listener acquires a lease when it runs
	feed      string    // for a generation of a feed, the stream that stores the feed's lease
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
	// A report has no lease that could expire, so we cannot detect a killed instance here.
	case l.isReport():
		return d.State == checkpoints.Exited || d.State == checkpoints.Failed
	case d != nil && d.Stuck != "" && d.State != checkpoints.Failed && time.Since(l.written) < standbyGrace:
		return false
	}
	return l.usesLease && !l.hasValidLease()
}

// standbyGrace is how long a stuck listener may leave its lease free before we call it stopped. It releases the lease
// on purpose, so that a standby can try the event.
const standbyGrace = 30 * time.Second

// maxReportDelay is the longest that a healthy, caught-up listener may take to report new progress.
const maxReportDelay = checkpoints.CalmReportInterval + 2*watchTime

// isReplacedBy reports whether other is a more recent record of the same listener. A listener can have both a status
// report and a checkpoint, and we want to list it only once.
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

	streams, isSearched := slices.Clone(k.requested), false
	if len(streams) == 0 {
		streams, isSearched = k.findListeners(ctx, projections)
	}
	slices.Sort(streams)

	found := make([]storedListener, 0, len(streams))
	for _, stream := range slices.Compact(streams) {
		found = append(found, storedListener{stream: stream})
	}
	each(found, func(l *storedListener) { k.withSlot(func() { k.load(ctx, l) }) })
	if isSearched && !slices.ContainsFunc(found, func(l storedListener) bool { return !l.written.IsZero() }) {
		k.report.Hint = "No listener reports to this server. To see one here, set Report in its listener.Config."
	}

	feeds := map[string]bool{}
	for i := range found {
		feeds[found[i].feed] = true
	}
	each(found, func(l *storedListener) {
		if !l.written.IsZero() && !feeds[l.stream] && !slices.ContainsFunc(found, l.isReplacedBy) {
			k.add(k.checkListener(ctx, *l).Item)
		}
	})
}

// load reads a listener's latest record into l. If the stream has no record, l.written stays zero. A failed read, or a
// missing listener that the user asked for, is added to the report.
func (k *check) load(ctx context.Context, l *storedListener) {
	item := Item{Kind: Listener, Name: l.stream, CheckpointStream: l.stream}
	switch err := k.read(ctx, l); {
	case err != nil:
		item.set(Unknown, false, "Its checkpoint could not be read.")
		k.addUnknown("The state", &item, err)
		k.add(item)
		k.mu.Lock()
		defer k.mu.Unlock()
		k.report.Incomplete = true
	case l.written.IsZero() && len(k.requested) > 0:
		item.set(Missing, true, "This stream contains no checkpoint; start the listener, or check the store's prefix and the listener's name.")
		k.add(item)
	}
}

// read reloads l from its stream. If that fails, l is unchanged.
func (k *check) read(ctx context.Context, l *storedListener) error {
	own, err := k.readStream(ctx, l.stream)
	if err != nil {
		return err
	}

	// A generation of a feed has no lease of its own, so use the lease in the feed's stream.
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

// readStream returns the latest listener record in a stream. Its written time is zero if there is no listener to show.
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
			l.Record, l.written = *r, page.Events[i].Original().Created
		}
		l.usesLease = l.usesLease || r.TTL > 0
	}

	if l.Checkpoint != nil && !l.isReport() {
		state, notState := checkpoints.Decode(*l.Checkpoint) // fails for the membership record of an instance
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
	var s sample
	refresh := func() bool {
		now := *l
		if err := k.read(ctx, &now); err != nil {
			k.addUnknown("The progress", &s.Item, err)
			return false
		}
		if !now.written.IsZero() { // keep the old record if the listener has just been deleted
			*l, s = now, k.listenerSample(ctx, &now)
		}
		return true
	}

	k.withSlot(func() { s = k.listenerSample(ctx, l) })

	// If the listener has only just stopped, give a standby time to acquire the lease and report, then look again.
	handover := min(2*watchTime, k.stalledAfter())
	left := min(handover-time.Since(l.written), handover)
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

	// Our count includes events that the listener's Pick function would skip, so do not show it as the lag.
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
	s.Stream = d.Stream
	s.progressed = d.Advanced
	s.counters = map[string]int64{"position": counterOf(l.Reached())}

	isRunning := l.isReport() || l.hasValidLease()
	isCaughtUp := d.State == checkpoints.CaughtUp && isRunning && l.feed == ""
	// A listener that writes status reports sends one at once when it lags or has a problem, but reports its progress
	// only periodically. So trust a recent healthy report.
	isRecentlyHealthy := l.isReport() && d.Problem == "" && time.Since(l.written) < maxReportDelay
	// Only the listener knows which events its Pick function selects, so trust the state it wrote with a valid lease.
	isConfirmedByLease := d.Picks && l.hasValidLease()
	switch {
	case d.State == checkpoints.Starting && l.Checkpoint == nil: // may be a feed, whose generations hold checkpoints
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
		// An idle listener does not report that it has passed filtered-out events, so its real backlog can be far
		// beyond its reported position. Search again from the end.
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
	case mayBeSkipped && time.Since(b.Oldest) < maxReportDelay: // Pick may have skipped them; the next report will tell
		s.Lag = new(int64)
	// Older releases never report progress past skipped events, even when healthy, so the lag stays unknown.
	case mayBeSkipped && !d.ReportsLeftOut:
	default:
		s.addBacklog(&b)
	}
	return s
}
