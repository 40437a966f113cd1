package verify

import (
	"bytes"
	"context"
	"errors"
	"hash/maphash"
	"math"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// These constants index the two-element arrays that hold one value per server.
const (
	source = 0
	target = 1
)

// side is one of the two servers, along with what we have learned from reading its log.
type side struct {
	index     int
	client    *eventstore.Client
	logDenied bool // the user is not allowed to read $all on this server

	end       *eventstore.ResolvedEvent // the log's last event when we last checked, or nil
	read      eventstore.Position       // we have read the log up to this position
	projected map[string]*metadata      // the metadata that users have set on projection streams, by stream
	creations map[string]*creations     // when each consumer group was created, keyed by configuration stream
}

func newSide(index int, client *eventstore.Client) *side {
	d := &side{index: index, client: client}
	d.reset()
	return d
}

func (d *side) reset() {
	d.read = beforeLog
	d.projected = make(map[string]*metadata)
	d.creations = make(map[string]*creations)
}

func (d *side) String() string { return [...]string{"the source", "the target"}[d.index] }

// logSummary summarizes what one server's log contains for a stream.
type logSummary struct {
	last     int64     // the highest event number, or -1
	metadata *metadata // the stream's latest metadata, or nil
	deleted  int64     // the commit position of the delete, or 0 if the stream is not deleted
	hard     bool      // the stream is hard-deleted rather than soft-deleted
	written  int64     // the commit position of the stream's last event
	count    int64     // how many distinct event numbers the log has for the stream
	sum      uint64    // the sum of the events' hashes, for comparing the two logs cheaply
}

// findEnd updates d.end to the last event of the log, and reports whether the previous last event has disappeared. That
// happens if the server restarts with another database, or if a scavenge removes the event.
func (d *side) findEnd(ctx context.Context) (lost bool, err error) {
	if d.logDenied {
		return false, nil
	}

	before := d.end
	d.end, _, err = d.readLast(ctx, eventstore.AllStreams)
	d.logDenied = d.index == target && errors.Is(err, eventstore.ErrAccessDenied)
	if d.logDenied {
		return false, nil
	}
	if err != nil || before == nil {
		return false, err
	}

	now := d.end
	if now != nil && now.Position.Compare(before.Position) > 0 {
		now, _, err = d.readFirst(ctx, eventstore.AllStreams, eventstore.AtPosition(before.Position))
		// Ignore errors other than a timeout or cancellation, and report the event as lost. The server may have
		// restarted with another database, in which the old position is invalid.
		if err != nil && (ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)) {
			return false, err
		}
	}
	return now == nil || now.Position != before.Position || now.Event.ID != before.Event.ID || !now.Event.Created.Equal(before.Event.Created), nil
}

func (d *side) endPosition() eventstore.Position {
	if d.end == nil {
		return beforeLog
	}
	return d.end.Position
}

// readLogs reads the new events in both logs to find the streams that have changed. It reads the source's log up to
// upTo, or to its end if upTo is nil.
func (v *Verifier) readLogs(ctx context.Context, upTo *eventstore.Position) error {
	// Look up where the target's log ends before doing so for the source. Otherwise, an event that is written and
	// copied between the two lookups would seem to exist only on the target.
	for _, d := range []*side{v.to, v.from} {
		if lost, err := d.findEnd(ctx); err != nil {
			return err
		} else if lost {
			v.notes.Add(d.String()+" no longer has the last event of its log, because it restarted with different data or ran a scavenge, "+
				"so everything is compared again", "")
			v.startOver()
		}
	}

	for _, s := range v.later {
		s.later = false
	}
	v.later = nil

	if v.to.logDenied {
		v.notes.Add(noteLogDenied, "")
		// We can't read the target's log to check for data loss. Recheck the newest stream, which would be hit first.
		if v.newest != nil {
			v.markChanged(v.newest)
		}
	}

	limit := v.from.endPosition()
	if upTo != nil {
		limit = *upTo
	}
	if err := v.readLog(ctx, v.from, limit, startOfSource, startOfTarget); err != nil {
		return err
	}
	return v.readLog(ctx, v.to, v.to.endPosition(), startOfTarget, startOfStreams)
}

// startOver discards all results, so that every known stream is compared again from the beginning.
func (v *Verifier) startOver() {
	v.from.reset()
	v.to.reset()
	v.order = newOrder()
	v.changed = nil
	v.failed = nil
	v.events.Store(0)
	for _, s := range v.streams {
		*s = newStream(s.name, s.inSource)
		v.markChanged(s)
	}
}

func (v *Verifier) readLog(ctx context.Context, d *side, upTo eventstore.Position, start, end int64) error {
	after := d.read
	if upTo.Compare(after) <= 0 {
		return nil
	}

	d.read = upTo
	return d.openLog(after, upTo, v.Select.Filter()).each(ctx, func(r *eventstore.ResolvedEvent) error {
		v.updateProgress(start, end, r.Position.Commit-after.Commit, upTo.Commit-after.Commit)
		name, isMetadata := strings.CutPrefix(r.Event.Stream, streammeta.Prefix)
		switch s := v.selected(name); {
		case s != nil:
			v.markChanged(s)
			s.record(d.index, r, isMetadata)
			if d.index == source {
				s.inSource = true
				v.newest = s
				v.progress.Events.Add(1)
			}
		case isMetadata && scope.KindOf(name).Treatment == scope.Projected && v.Select.HasGroupsOf(name):
			d.recordProjected(name, metadataOf(r.Event))
		case !isMetadata && v.Groups && (name == groupconfig.Stream || name == groupconfig.StreamOfAll):
			return v.recordGroups(d, r)
		}
		return nil
	})
}

// selected returns the state of a stream, creating it on first use. It returns nil if the stream is not selected for
// verification.
func (v *Verifier) selected(name string) *stream {
	s := v.byName[name]
	if s == nil && v.Select.Has(name) {
		s = new(newStream(strings.Clone(name), false))
		v.byName[s.name] = s
		v.streams = append(v.streams, s)
	}
	return s
}

func (v *Verifier) markChanged(s *stream) {
	if !s.changed {
		s.changed = true
		v.changed = append(v.changed, s)
	}
}

// record updates what we know about the stream with event r. index says which server's log r was read from.
func (s *stream) record(index int, r *eventstore.ResolvedEvent, isMetadata bool) {
	e, t := r.Event, &s.in[index]
	switch {
	case isMetadata:
		t.metadata = metadataOf(e)
		t.deleted = 0
		if t.metadata.softDeleted() {
			t.deleted = r.Position.Commit
		}
		if other := s.in[source].metadata; other != nil && bytes.Equal(other.data, e.Data) {
			t.metadata.data = other.data // share equal bytes to save memory
		}
	case e.Type == "$streamDeleted" && e.Number >= math.MaxInt32:
		t.deleted = r.Position.Commit
		t.hard = true
	case e.Number <= t.last:
		if s.duplicates == nil {
			s.duplicates = make(map[int64]bool)
		}
		s.duplicates[e.Number] = true
	default:
		t.last = e.Number
		t.deleted = 0
		t.written = r.Position.Commit
		t.count++
		t.sum += hash(e)
		s.unread += int64(len(e.Data) + len(e.Metadata) + eventOverhead)
	}
}

var seed = maphash.MakeSeed()

// hash returns a hash of the event fields that a copy must preserve.
func hash(e *eventstore.Event) uint64 {
	return maphash.Comparable(seed, struct {
		number                    int64
		id                        [16]byte
		eventType, data, metadata uint64
		isJSON                    bool
	}{e.Number, e.ID, maphash.String(seed, e.Type), maphash.Bytes(seed, e.Data), maphash.Bytes(seed, e.Metadata), e.JSON})
}

// deletedInLogs reports whether the stream is deleted on both servers, with matching deletes, judging by $all alone.
func (s *stream) deletedInLogs() bool {
	from, to := &s.in[source], &s.in[target]
	if from.deleted == 0 || to.deleted == 0 || from.hard || to.hard {
		return from.hard && to.hard
	}
	return s.duplicates == nil && from.last == to.last && bytes.Equal(from.metadata.data, to.metadata.data) &&
		from.metadata.rules().TruncateBefore == streammeta.Deleted
}

// equalInLogs reports whether reading $all has already proved that the stream is the same on both servers. It returns
// false when in doubt, for example if event numbers have gaps, or if a retention setting could hide events.
func (s *stream) equalInLogs() bool {
	from, to := &s.in[source], &s.in[target]
	if s.duplicates != nil || from.count == 0 || from.count != from.last+1 || from.last != to.last || from.sum != to.sum || from.deleted+to.deleted != 0 {
		return false
	}

	if from.metadata == nil || to.metadata == nil {
		return from.metadata == to.metadata
	}

	rules := from.metadata.rules()
	return from.metadata.obeyed && to.metadata.obeyed && bytes.Equal(from.metadata.data, to.metadata.data) &&
		rules.MaxAge == 0 && rules.MaxCount == 0 && rules.TruncateBefore == 0
}

// findLaterWrites marks the streams that have received new writes since we read this server's log. They may differ only
// because copying has not caught up, so we judge them in the next pass instead.
func (v *Verifier) findLaterWrites(ctx context.Context, d *side) error {
	if d.logDenied {
		return nil
	}

	end, _, err := d.readLast(ctx, eventstore.AllStreams)
	if end == nil {
		return err
	}

	return d.openLog(d.read, end.Position, v.Select.Filter()).each(ctx, func(r *eventstore.ResolvedEvent) error {
		if s := v.selected(strings.TrimPrefix(r.Event.Stream, streammeta.Prefix)); s != nil && !s.later {
			s.later = true
			v.later = append(v.later, s)
		}
		return nil
	})
}
