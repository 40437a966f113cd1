package admin

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
)

// scanTime limits the total time that one Admin method call may spend scanning the global log to count backlogs.
const scanTime = 3 * time.Second

// span describes a range of consecutive events in the stream that a group consumes.
type span struct {
	count    int64
	complete bool                    // false if an error or a limit stopped the count early
	hidden   int64                   // how many events at the start of the range were truncated or expired
	read     func(i int64) time.Time // returns when an event was written, or zero
}

// created returns when the i-th event of the range was written, or zero if that is unknown.
func (s span) created(i int64) time.Time {
	if i >= s.count {
		return time.Time{}
	}
	return s.read(i)
}

// span counts the events between two checkpoints. end must be eventstore.End, or point after an event, not at it.
func (m *measurement) span(ctx context.Context, from, end eventstore.Checkpoint, limit int64) span {
	switch {
	case from.IsEnd(): // the starting point is unknown, so nothing can be counted
		return span{}
	case m.Stream == eventstore.AllStreams: // the global log has no event numbers to subtract, so scan it
		return m.spanOfAll(ctx, from, end, limit)
	}

	last, known := end.Number()
	if !known {
		e, err := m.reader.event(ctx, m.Stream, lastEvent)
		if e == nil {
			return span{complete: err == nil, hidden: m.inMemory()}
		}
		last = e.Number
		m.LastKnown = max(m.LastKnown, e.Number)
	}

	next, _ := from.Number()
	isEmpty := next > last || (next == last && from.Exclusive())
	if isEmpty {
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
		Stream:  m.Stream,
		From:    from,
		To:      end,
		Where:   m.where,
		Limit:   int(limit),
		Until:   m.reader.scanUntil,
		Options: m.reader.readOptions(),
		Keep: func(e *eventstore.Event) bool {
			if groupconfig.IsOfGroupOnAll(e.Stream) {
				return false
			}
			times = append(times, e.Created)
			return true
		},
	})
	return span{count: int64(len(times)), complete: err == nil && !b.IsLowerBound, read: func(i int64) time.Time { return times[i] }}
}

// newest steps back n events from the given checkpoint and returns that position. It returns eventstore.End on failure.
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
	// Read twice as many events as needed, because the loop below skips the server's bookkeeping events.
	opts, count := m.reader.readOptions(eventstore.Backward()), 2*n
	if !m.where.IsZero() {
		// A filtered read scans until it has enough matches. Asking for extra ones could scan the whole log.
		opts, count = append(opts, m.where), n
	}

	ctx, cancel := context.WithDeadline(ctx, m.reader.scanUntil)
	defer cancel()
	from := eventstore.End
	last, _ := end.Position()
	page, _ := c.ReadPage(ctx, m.Stream, eventstore.AtPosition(last), int(min(count, eventstore.MaxPageSize)), opts...)
	for _, e := range page.Events {
		if n > 0 && !groupconfig.IsOfGroupOnAll(e.Original().Stream) {
			from = eventstore.AtPosition(e.Position)
			n--
		}
	}
	return from
}
