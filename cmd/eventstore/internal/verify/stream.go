package verify

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// stream holds the state of comparing one stream between the two servers.
type stream struct {
	name   string
	in     [2]logSummary
	unread int64 // roughly how many bytes of events remain to be compared, summed over both servers
	// duplicates holds the event numbers that appear more than once in a log. Before 23.10, a leader failure can leave
	// the first events of an append in $all but not in the stream. The next append then reuses their numbers.
	duplicates map[int64]bool

	// The events numbered first to last were the same on both servers when we last checked. first > last means none.
	first, last int64
	problem     *problem

	inSource bool // the stream exists in the source, or once did
	changed  bool // the stream is queued for comparison in Verifier.changed
	later    bool // the stream got new writes while we were comparing, and is listed in Verifier.later
}

func newStream(name string, inSource bool) stream {
	return stream{name: name, in: [2]logSummary{{last: -1}, {last: -1}}, last: -1, inSource: inSource}
}

// has reports whether the event with this number is known to be the same on the source and the target server.
func (s *stream) has(number int64) bool { return s.first <= number && number <= s.last }

// These constants bound memory use. A page can take up to 4 MiB, so we compare only a few long streams at a time.
const (
	eventOverhead  = 128
	longStream     = 256 << 10
	maxLongStreams = 8
)

// SampleSize is how many short streams a round of a copy reads even though both logs agree on their events, and how
// many it reads even though both logs show them as deleted. Reading such a stream costs more than copying it, and can
// only reveal that the source's $all is wrong about where the stream ends, which the copy checks too. [Verifier.Run]
// reads every stream.
const SampleSize = 250

func beyondSample(count *int) bool {
	*count++
	return *count > SampleSize
}

// compareChanged compares each stream in v.changed between the two servers. Streams that get new writes meanwhile are
// added to v.later, to be checked again.
func (v *Verifier) compareChanged(ctx context.Context) error {
	var short, long []*stream
	var done atomic.Int64
	var equal, deleted int
	for _, s := range v.changed {
		switch {
		case !v.standalone && s.equalInLogs() && (beyondSample(&equal) || s.unread > longStream):
			v.events.Add(s.in[source].last - s.last)
			s.first = 0
			s.last = s.in[source].last
			s.problem = nil
		case !v.standalone && s.deletedInLogs() && beyondSample(&deleted):
			s.first = math.MaxInt64
			s.problem = nil
		case s.unread > longStream:
			long = append(long, s)
		default:
			short = append(short, s)
		}
	}

	compare := func(ctx context.Context, s *stream) (err error) {
		s.problem, err = v.compareStream(ctx, s)
		if err != nil {
			s.problem, err = rejectionProblem(err)
		}
		v.updateProgress(startOfStreams, startOfOrder, done.Add(1), int64(len(short)+len(long)))
		return err
	}
	if err := parallel.Each(ctx, maxSmallReads, short, compare); err != nil {
		return err
	}
	if err := parallel.Each(ctx, maxLongStreams, long, compare); err != nil {
		return err
	}

	v.failed = slices.DeleteFunc(v.failed, func(s *stream) bool { return s.changed })
	for _, s := range v.changed {
		s.changed = false
		s.unread = 0
		if s.problem != nil {
			v.failed = append(v.failed, s)
		}
	}
	v.changed = nil

	if v.standalone { // we are not the one copying, so another process may be writing to the target
		if err := v.findLaterWrites(ctx, v.to); err != nil {
			return err
		}
	}
	return v.findLaterWrites(ctx, v.from)
}

// view reads a stream on one server, for comparison with the other server.
type view struct {
	*cursor

	metadata *metadata
	first    int64 // the number of the first event that we have read, or -1
}

func (w *view) softDeleted() bool { return w.presence == notFound && w.metadata.softDeleted() }

// compareStream compares a stream's events and metadata on both servers. It returns one difference, or nil if there is
// none.
func (v *Verifier) compareStream(ctx context.Context, s *stream) (*problem, error) {
	from := &view{v.from.open(s.name, eventstore.Start), s.in[source].metadata, -1}
	to := &view{v.to.open(s.name, eventstore.Start), s.in[target].metadata, -1}
	defer from.close()
	defer to.close()

	if v.to.logDenied {
		var err error
		to.metadata, err = v.to.readMetadata(ctx, s.name)
		if err != nil {
			p, err := rejectionProblem(err)
			if err != nil {
				return nil, err
			}
			v.notes.Add("stream metadata was not verified, because "+p.text, quote(s.name))
			to.metadata = from.metadata
		}
	}

	// Skip the events that we have already compared. But if the stream has metadata, a retention setting may have
	// removed some of them since. In that case, read one event first to see where the stream starts now.
	if s.last >= 0 && from.metadata == nil && to.metadata == nil {
		from.skipTo(s.last)
		to.skipTo(s.last)
	} else if s.last >= 0 {
		from.single = true
		to.single = true
	}

	inEvents, err := v.compareEvents(ctx, s, from, to)
	differsPermanently := inEvents != nil && inEvents.permanent
	if err != nil || !s.inSource || differsPermanently {
		return inEvents, err
	}

	for _, w := range []*view{to, from} {
		if err := w.findLast(ctx, s); err != nil {
			return nil, err
		}
	}
	return compareEnds(from, to, inEvents), nil
}

// compareEvents compares a stream's events on the two servers. It carries on past an event that only one server has.
// Otherwise, a busy stream would not get compared until the end of the copy, when the applications are stopped.
func (v *Verifier) compareEvents(ctx context.Context, s *stream, from, to *view) (p *problem, err error) {
	known := *s
	previous := int64(-2) // the number of the last equal event; negative if there is none
	defer func() {
		if previous < 0 {
			s.first = math.MaxInt64
		}
	}()
	if from.from.IsStart() {
		s.first = math.MaxInt64
	}

	hidden := int64(-1) // the number of the last event that was readable only in the source
	for {
		// Read the target server first. A copied event is younger than its original, so it expires later. In this
		// order, an event that expires between the two reads can't look as if it had never been copied.
		got, err := to.next(ctx)
		if err != nil {
			return nil, err
		}
		want, err := from.next(ctx)
		s.inSource = s.inSource || want != nil
		if err != nil || !s.inSource {
			return nil, err
		}

		switch {
		case got == nil:
			if want != nil && to.first < 0 {
				hidden = want.Number
			}
			return v.checkHidden(ctx, s, hidden, p)
		case want == nil || got.Number < want.Number:
			p = cmp.Or(p, onlyInTarget(got, from, to))
			next := known.last + 1 // an earlier round has already compared the events before this number
			if want != nil {
				next = min(next, want.Number)
			}
			to.skipTo(max(next, got.Number+1))
		case want.Number < got.Number:
			hidden = want.Number
			from.take()
		default:
			if field := differentField(want, got); field != "" {
				previous = -2
				p = differs("event %d has %s on the target", got.Number, field)
				p.permanent = true
				return p, nil
			}

			if previous != got.Number-1 && (previous >= 0 || got.Number < s.first) {
				s.first = got.Number
			}
			previous = got.Number
			if known.has(previous) {
				previous = known.last
			} else {
				v.events.Add(1)
			}
			s.last = max(s.last, previous)

			from.skipTo(previous + 1)
			to.skipTo(previous + 1)
		}
	}
}

// next returns the stream's next event without consuming it, or nil at the end.
func (w *view) next(ctx context.Context) (*eventstore.Event, error) {
	r, err := w.head(ctx)
	if r == nil {
		return nil, err
	}

	w.last = max(w.last, r.Event.Number)
	if w.first < 0 {
		w.first = r.Event.Number
	}
	return r.Event, nil
}

// differentField describes how two events with the same number differ, or returns "" if they are equal. The description
// never includes the events' data.
func differentField(want, got *eventstore.Event) string {
	switch {
	case got.Type == scope.FillerType && want.Type != scope.FillerType:
		return "a filler in its place"
	case got.ID != want.ID:
		return "a different ID"
	case got.Type != want.Type:
		return "a different type"
	case got.JSON != want.JSON:
		return "a different JSON flag"
	case !bytes.Equal(got.Data, want.Data):
		return "different data"
	case !bytes.Equal(got.Metadata, want.Metadata):
		return "different metadata"
	}
	return ""
}

// onlyInTarget returns the problem to report for an event that is readable only on the target server. Unless the event
// is a filler, it returns nil if the stream has a maximum age on both servers. The original is older than its copy, so
// it may simply have expired first.
func onlyInTarget(e *eventstore.Event, from, to *view) *problem {
	switch {
	case e.Type == scope.FillerType:
		return differs("filler %d is visible on the target", e.Number)
	case from.metadata.rules().MaxAge > 0 && to.metadata.rules().MaxAge > 0:
		return nil
	}
	return &problem{kind: kindOfChange(from, to), text: "event " + itoa(e.Number) + " is readable on the target but not in the source"}
}

// checkHidden returns p if that is not nil. Otherwise, it reports that the target server lacks the event with the given
// number, unless the event has since expired on the source too. A negative number means that no event is missing.
func (v *Verifier) checkHidden(ctx context.Context, s *stream, number int64, p *problem) (*problem, error) {
	if number < 0 || p != nil {
		return p, nil
	}

	// The event may have expired since we read it from the source, in which case the servers agree.
	if s.in[source].metadata.rules().MaxAge > 0 {
		if still, err := v.from.isReadable(ctx, s.name, number); !still {
			return nil, err
		}
	}
	return differs("event %d is readable in the source but not on the target", number), nil
}

// findLast sets w.last to the number of the stream's last event. It asks the server unless our reads have shown it.
func (w *view) findLast(ctx context.Context, s *stream) error {
	isReadToEnd := w.last >= 0 && w.ended && len(w.events) == 0
	neverExisted := w.presence == notFound && !w.metadata.softDeleted()
	if w.presence == hardDeleted || isReadToEnd || neverExisted {
		return nil
	}

	e, last, err := w.side.readLast(ctx, s.name)
	w.last = max(w.last, last)
	if e != nil {
		w.last = max(w.last, e.Event.Number)
	} else if w.last < 0 {
		w.last = s.in[w.side.index].last
	}
	return err
}

// compareEnds compares a stream's deletion state, length and metadata, and returns the most informative difference.
// inEvents is the first difference that was found in the stream's events, or nil.
func compareEnds(from, to *view, inEvents *problem) *problem {
	switch {
	case from.presence == hardDeleted && to.presence == hardDeleted:
		return nil
	case from.presence == hardDeleted:
		return behind("it is hard-deleted in the source, but not on the target")
	case to.presence == hardDeleted:
		return differs("it is hard-deleted on the target, but not in the source")
	case to.last > from.last:
		return differs("the target has additional events: the last event number is %d on the target and %d in the source", to.last, from.last)
	case to.last < from.last && to.last < 0:
		return behind("it is missing from the target")
	case to.last < from.last:
		return behind("the target is missing events %d to %d", to.last+1, from.last)
	// Ignore the soft delete of an empty stream, because newer servers do not store it.
	case from.softDeleted() && !to.softDeleted() && from.last >= 0:
		return &problem{kind: kindOfChange(from, to), text: "it is soft-deleted in the source, but not on the target"}
	case to.softDeleted() && !from.softDeleted():
		return &problem{kind: kindOfChange(from, to), text: "it is soft-deleted on the target, but not in the source"}
	}

	if key := differentKey(from.metadata, to.metadata); key != "" {
		return &problem{kind: kindOfChange(from, to), text: "its metadata differs in " + key}
	}
	if inEvents != nil || from.softDeleted() {
		return inEvents
	}

	// Accept a higher "truncate before" number on the target. The copy command raises it to hide fillers and expired
	// events. But reject one that was raised past the end of the stream, because that would hide future events.
	want, got := from.metadata.rules().TruncateBefore, to.metadata.rules().TruncateBefore
	isTooLow := got < want && !to.metadata.quotes(from.metadata)
	isTooHigh := got > max(want, from.last+1)
	if isTooLow || isTooHigh {
		return &problem{kind: kindOfChange(from, to), text: "its metadata differs in " + streammeta.KeyTruncateBefore}
	}
	return nil
}

// copyLag is how long we assume that the copy command may take to notice a change to a stream's metadata.
const copyLag = 10 * time.Second

// kindOfChange guesses why a stream differs between the servers. It returns isBehind if the source's metadata seems to
// have changed after it was copied, and otherwise isDifferent. A wrong guess is harmless: both fail the verification.
func kindOfChange(from, to *view) kind {
	switch want, got := from.metadata, to.metadata; {
	case want == nil:
	case got == nil, want.created > got.created, want.replaces && want.created > got.created-int64(copyLag):
		return isBehind
	}
	return isDifferent
}
