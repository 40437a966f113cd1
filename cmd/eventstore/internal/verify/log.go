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

// The indexes of the two servers in pairs.
const (
	source = 0
	target = 1
)

// side is a server, and what its log has told about it.
type side struct {
	index  int
	client *eventstore.Client
	blind  bool // the user may not read $all

	end       *eventstore.ResolvedEvent // the last event of the log at the last look, or nil
	read      eventstore.Position       // the log is read up to here
	projected map[string]*metadata      // those that users have set on the streams of projections
	creations map[string]*creations     // by the stream that stores the groups
}

func newSide(index int, client *eventstore.Client) *side {
	d := &side{index: index, client: client}
	d.forget()
	return d
}

func (d *side) forget() {
	d.read, d.projected, d.creations = beforeLog, make(map[string]*metadata), make(map[string]*creations)
}

func (d *side) String() string { return [...]string{"the source", "the target"}[d.index] }

// trace is what the log of one server has of a stream.
type trace struct {
	last     int64     // the highest event number, or -1
	metadata *metadata // the latest, or nil
	deleted  int64     // the commit position of the delete, or 0 if the stream is not deleted
	hard     bool      // the delete is a hard one
	written  int64     // the commit position of its last event
	count    int64     // of its events
	sum      uint64    // of their hashes
}

// findEnd finds the end of the log. It reports whether the server has lost the event at which the log ended before. Either
// the server has restarted with another database, or a scavenge has removed the event.
func (d *side) findEnd(ctx context.Context) (lost bool, err error) {
	if d.blind {
		return false, nil
	}
	before := d.end
	d.end, _, err = d.final(ctx, eventstore.AllStreams)
	d.blind = d.index == target && errors.Is(err, eventstore.ErrAccessDenied)
	if d.blind {
		return false, nil
	}
	if err != nil || before == nil {
		return false, err
	}
	now := d.end
	if now != nil && now.Position.Compare(before.Position) > 0 {
		now, _, err = d.first(ctx, eventstore.AllStreams, eventstore.AtPosition(before.Position))
		if err != nil && (ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)) { // in another log, the position may not be valid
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

// readLogs reads what is new in both logs. It reads that of the source up to a position, or to its end for nil.
func (v *Verifier) readLogs(ctx context.Context, upTo *eventstore.Position) error {
	// The target is first. So if a copy is running, the part of the source has each event of the part of the target.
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
	if v.to.blind {
		v.notes.Add(noteBlind, "")
		if v.newest != nil { // a target that loses events loses the newest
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

// startOver forgets everything but the names of the streams.
func (v *Verifier) startOver() {
	v.from.forget()
	v.to.forget()
	v.order, v.changed, v.failed = newOrder(), nil, nil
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
		v.show(start, end, r.Position.Commit-after.Commit, upTo.Commit-after.Commit)
		name, isMetadata := strings.CutPrefix(r.Event.Stream, streammeta.Prefix)
		switch s := v.selected(name); {
		case s != nil:
			v.markChanged(s)
			s.record(d.index, r, isMetadata)
			if d.index == source {
				s.inSource, v.newest = true, s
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

// selected returns the entry of a stream, or nil if the stream is not selected.
func (v *Verifier) selected(name string) *stream {
	s := v.byName[name]
	if s == nil && v.Select.Has(name) {
		entry := newStream(strings.Clone(name), false)
		s = &entry
		v.byName[s.name], v.streams = s, append(v.streams, s)
	}
	return s
}

func (v *Verifier) markChanged(s *stream) {
	if !s.changed {
		s.changed, v.changed = true, append(v.changed, s)
	}
}

// record records the next event of a stream or of its metadata in a log.
func (s *stream) record(index int, r *eventstore.ResolvedEvent, isMetadata bool) {
	e, t := r.Event, &s.in[index]
	switch {
	case isMetadata:
		t.metadata, t.deleted = metadataOf(e), 0
		if t.metadata.softDeleted() {
			t.deleted = r.Position.Commit
		}
		if other := s.in[source].metadata; other != nil && bytes.Equal(other.data, e.Data) {
			t.metadata.data = other.data
		}
	case e.Type == "$streamDeleted" && e.Number >= math.MaxInt32:
		t.deleted, t.hard = r.Position.Commit, true
	case e.Number <= t.last:
		if s.twice == nil {
			s.twice = make(map[int64]bool)
		}
		s.twice[e.Number] = true
	default:
		t.last, t.deleted, t.written = e.Number, 0, r.Position.Commit
		t.count, t.sum = t.count+1, t.sum+hash(e)
		s.unread += int64(len(e.Data) + len(e.Metadata) + eventOverhead)
	}
}

var seed = maphash.MakeSeed()

// hash returns a hash of everything that a copy keeps of an event.
func hash(e *eventstore.Event) uint64 {
	return maphash.Comparable(seed, struct {
		number                    int64
		id                        [16]byte
		eventType, data, metadata uint64
		isJSON                    bool
	}{e.Number, e.ID, maphash.String(seed, e.Type), maphash.Bytes(seed, e.Data), maphash.Bytes(seed, e.Metadata), e.JSON})
}

// deletedInLogs reports whether both logs end a stream with the same delete.
func (s *stream) deletedInLogs() bool {
	from, to := &s.in[source], &s.in[target]
	if from.deleted == 0 || to.deleted == 0 || from.hard || to.hard {
		return from.hard && to.hard
	}
	return s.twice == nil && from.last == to.last && bytes.Equal(from.metadata.data, to.metadata.data) &&
		from.metadata.rules().TruncateBefore == streammeta.Deleted
}

// equalInLogs reports whether both logs have the same events of a stream, each once and from the first one on, and nothing
// that can hide one.
func (s *stream) equalInLogs() bool {
	from, to := &s.in[source], &s.in[target]
	if s.twice != nil || from.count == 0 || from.count != from.last+1 || from.last != to.last || from.sum != to.sum || from.deleted+to.deleted != 0 {
		return false
	}
	if from.metadata == nil || to.metadata == nil {
		return from.metadata == to.metadata
	}
	rules := from.metadata.rules()
	return from.metadata.obeyed && to.metadata.obeyed && bytes.Equal(from.metadata.data, to.metadata.data) &&
		rules.MaxAge == 0 && rules.MaxCount == 0 && rules.TruncateBefore == 0
}

// findLater finds the streams that a server has changed after the part of its log that is read.
func (v *Verifier) findLater(ctx context.Context, d *side) error {
	if d.blind {
		return nil
	}
	end, _, err := d.final(ctx, eventstore.AllStreams)
	if end == nil {
		return err
	}
	return d.openLog(d.read, end.Position, v.Select.Filter()).each(ctx, func(r *eventstore.ResolvedEvent) error {
		if s := v.selected(strings.TrimPrefix(r.Event.Stream, streammeta.Prefix)); s != nil && !s.later {
			s.later, v.later = true, append(v.later, s)
		}
		return nil
	})
}
