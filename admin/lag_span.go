package admin

import (
	"context"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
)

// scanTime is how long one call scans $all, for all groups together.
const scanTime = 3 * time.Second

// span describes consecutive events of the stream of a group.
type span struct {
	count    int64
	complete bool                    // false after an error or at a limit, when there may be more events
	hidden   int64                   // how many events before the first one are truncated or have expired
	read     func(i int64) time.Time // returns when an event was written, or zero
}

// created returns when the event with an index was written, or zero if that is not known.
func (s span) created(i int64) time.Time {
	if i >= s.count {
		return time.Time{}
	}
	return s.read(i)
}

// span returns the events from a checkpoint up to end, which is End or after an event. limit applies only to $all, whose
// events have to be read. Nothing is known about a span from End.
func (m *measurement) span(ctx context.Context, from, end eventstore.Checkpoint, limit int64) span {
	switch {
	case from.IsEnd():
		return span{}
	case m.Stream == eventstore.AllStreams:
		return m.spanOfAll(ctx, from, end, limit)
	}
	last, known := end.Number()
	if !known {
		e, err := m.reader.event(ctx, m.Stream, lastEvent)
		if e == nil {
			return span{complete: err == nil, hidden: m.inMemory()}
		}
		last, m.LastKnown = e.Number, max(m.LastKnown, e.Number)
	}
	next, _ := from.Number()
	if next > last || next == last && from.Exclusive() {
		return span{complete: true}
	}
	if from.Exclusive() {
		next++
	}
	first, err := m.reader.event(ctx, m.Stream, next)
	if first == nil || first.Number > last {
		return span{complete: err == nil, hidden: m.inMemory()}
	}
	return span{count: last - first.Number + 1, complete: true, hidden: first.Number - next, read: func(i int64) time.Time {
		e := first
		if i > 0 {
			e, _ = m.reader.event(ctx, m.Stream, first.Number+i)
		}
		if e == nil {
			return time.Time{}
		}
		return e.Created
	}}
}

func (m *measurement) spanOfAll(ctx context.Context, from, end eventstore.Checkpoint, limit int64) span {
	c, err := m.reader.client()
	if err != nil {
		return span{}
	}
	var times []time.Time
	b, err := backlog.Count(ctx, c, backlog.Query{
		Stream: m.Stream, From: from, To: end, Where: m.where, Limit: int(limit), Until: m.reader.scanUntil, Options: m.reader.readOptions(),
		Keep: func(e *eventstore.Event) bool {
			if isOfGroupOnAll(e.Stream) {
				return false
			}
			times = append(times, e.Created)
			return true
		},
	})
	return span{count: int64(len(times)), complete: err == nil && !b.IsLowerBound, read: func(i int64) time.Time { return times[i] }}
}

// newest returns where the last n events up to end begin, or End if that is not known. In $all it can find fewer.
func (m *measurement) newest(ctx context.Context, end eventstore.Checkpoint, n int64) eventstore.Checkpoint {
	if n <= 0 || end.IsEnd() {
		return eventstore.End
	}
	if last, ok := end.Number(); ok {
		return eventstore.At(max(last-(n-1), 0))
	}
	c, err := m.reader.client()
	if err != nil {
		return eventstore.End
	}
	opts, count := m.reader.readOptions(eventstore.Backward()), 2*n // some events of $all are not for groups
	if !m.where.IsZero() {
		opts, count = append(opts, m.where), n // the search for more could scan the whole log
	}
	ctx, cancel := context.WithDeadline(ctx, m.reader.scanUntil)
	defer cancel()
	from := eventstore.End
	last, _ := end.Position()
	page, _ := c.ReadPage(ctx, m.Stream, eventstore.AtPosition(last), int(min(count, eventstore.MaxPageSize)), opts...)
	for _, e := range page.Events {
		if n > 0 && !isOfGroupOnAll(e.Original().Stream) {
			from, n = eventstore.AtPosition(e.Position), n-1
		}
	}
	return from
}

// isOfGroupOnAll reports whether a stream has the checkpoints or the parked messages of a group on $all. No such group
// gets its events.
func isOfGroupOnAll(stream string) bool {
	return strings.HasPrefix(stream, groupconfig.Prefix+eventstore.AllStreams+"::") &&
		(strings.HasSuffix(stream, groupconfig.CheckpointSuffix) || strings.HasSuffix(stream, groupconfig.ParkedSuffix))
}
