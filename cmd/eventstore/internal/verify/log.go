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
	creations map[string]*creations     // when groups were created, by the stream that stores their configuration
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
	count    int64     // how many events of the stream are in the log, not counting duplicates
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
		// Only a timeout or cancellation is an error. Any other failure counts as a lost event, because a different
		// database may reject the position as invalid.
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
	// Find the target's end first. Otherwise, a running copy could give the target events that are beyond the end that
	// we found for the source.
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
		if v.newest != nil { // recheck the newest stream, because a target that loses data loses that first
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
		entry := newStream(strings.Clone(name), false)
		s = &entry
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

// record updates the stream's summary with an event or metadata event from one server's log.
func (s *stream) record(index int, r *eventstore.ResolvedEvent, isMetadata bool) {
	e, t := r.Event, &s.in[index]
	switch {
	case isMetadata:
		t.metadata, t.deleted = metadataOf(e), 0
		if t.metadata.softDeleted() {
			t.deleted = r.Position.Commit
		}
		if other := s.in[source].metadata; other != nil && bytes.Equal(other.data, e.Data) {
			t.metadata.data = other.data // share equal bytes to save memory
		}
	case e.Type == "$streamDeleted" && e.Number >= math.MaxInt32:
		t.deleted, t.hard = r.Position.Commit, true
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

// deletedInLogs reports whether both logs show that the stream was deleted in the same way, and not written since.
func (s *stream) deletedInLogs() bool {
	from, to := &s.in[source], &s.in[target]
	if from.deleted == 0 || to.deleted == 0 || from.hard || to.hard {
		return from.hard && to.hard
	}
	return s.duplicates == nil && from.last == to.last && bytes.Equal(from.metadata.data, to.metadata.data) &&
		from.metadata.rules().TruncateBefore == streammeta.Deleted
}

// equalInLogs reports whether the logs alone show that a stream is equal on both servers. Both logs must have the same
// events, starting at 0 and without gaps or duplicates. No delete or metadata rule may be able to hide an event.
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

// findLaterWrites marks the streams that were written after the part of the log that this round covers. These writes
// can cause temporary differences, so the streams are left for the next round.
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
