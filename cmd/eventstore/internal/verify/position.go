package verify

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// resumePoint is where a group will continue to deliver events.
type resumePoint struct {
	at     eventstore.Checkpoint
	stored bool // the group has stored a checkpoint, rather than only a configured start
	exact  bool // false if at is estimated, because we don't know exactly when the group was created

	// inLog says whether position is set. Only groups on $all or on a projection's stream need a log position.
	inLog    bool
	position eventstore.Position
}

func justAfter(p eventstore.Position) eventstore.Position {
	return eventstore.Position{Commit: p.Commit, Prepare: p.Prepare + 1}
}

// nextNumber returns the number of the first event that a read from the checkpoint would return.
func nextNumber(at eventstore.Checkpoint) int64 {
	number, _ := at.Number()
	if at.Exclusive() {
		number++
	}
	return number
}

// readResumePoint finds where a group will continue. If it can't tell, the string result gives the reason.
func (d *side) readResumePoint(ctx context.Context, g *groupconfig.Group, useCheckpoint bool) (p resumePoint, unknown string, err error) {
	p = resumePoint{at: g.From, exact: true}
	e, _, err := d.readLast(ctx, groupconfig.CheckpointStream(g.Stream, g.Name))
	if err != nil {
		return p, "", err
	}

	p.stored = e != nil && !strings.Contains(string(e.Event.Data), "-")
	if p.stored && useCheckpoint {
		if p.at.UnmarshalText([]byte("after "+strings.Trim(strings.TrimSpace(string(e.Event.Data)), `"`))) != nil {
			return p, "their checkpoints have an unknown format", nil //nolint:nilerr // the caller adds a note
		}
		return p, "", nil
	}

	if g.Err != nil {
		return p, "their settings have an unknown format", nil //nolint:nilerr // the caller adds a note
	}
	if p.at.IsEnd() {
		created, known := d.creationOf(keyOf(g))
		if !known {
			return p, "they start at the end of the stream and their creation time is unknown", nil
		}
		p.at = eventstore.At(created.last + 1)
		p.exact = created.exact
		if scope.Renumbered(g.Stream) {
			p.at = eventstore.AfterPosition(created.position)
		}
	}
	return p, "", nil
}

// findResumePoints finds where group g will continue on the source and on the target server. For a group on an
// ordinary stream, it also compares the two, and records in g whether the target is too far ahead or behind.
func (v *Verifier) findResumePoints(ctx context.Context, g *group) (*problem, error) {
	for _, d := range []*side{v.from, v.to} {
		// If the group has a filter, use its configured start on the target server instead of its checkpoint. The
		// server moves such a checkpoint by itself, even past undelivered events, so it does not show what was handled.
		p, unknown, err := d.readResumePoint(ctx, g.in[d.index], d == v.from || g.in[target].Filter == nil)
		g.resume[d.index] = p
		if err != nil {
			return nil, err
		}
		if unknown != "" {
			v.notes.Add(noteGroupPosition+unknown, g.String())
			return nil, nil
		}
	}

	if scope.Renumbered(g.stream) {
		return v.findPositions(ctx, g)
	}

	want, got := nextNumber(g.resume[source].at), nextNumber(g.resume[target].at)
	// Raise both numbers to the first readable event. Earlier events are never delivered, so they make no difference.
	if s := v.byName[g.stream]; s != nil {
		first := min(s.first, max(s.in[source].last, s.in[target].last)+1)
		if s.in[source].hard {
			return nil, nil
		}
		want = max(want, first)
		got = max(got, first)
	}

	if got > want {
		g.skipped = "event " + itoa(want)
	} else if got < want {
		g.repeated = "event " + itoa(got)
	}
	return nil, nil
}

// projectionTimeout is how long we wait for a lagging projection to write another event before we give up on it.
const projectionTimeout = 10 * time.Second

// findPositions finds the position in each server's log at which group g will continue. A group on $all or on
// a projection's stream needs this, because each server gives the same event another position or number there.
func (v *Verifier) findPositions(ctx context.Context, g *group) (*problem, error) {
	if v.to.logDenied {
		return nil, nil
	}

	for _, d := range []*side{v.from, v.to} {
		p := &g.resume[d.index]
		position, isPosition := p.at.Position()
		switch next := nextNumber(p.at); {
		case isPosition && p.at.Exclusive():
			p.position = justAfter(position)
		case isPosition, next == 0:
			p.position = position
		default:
			link, err := d.awaitLink(ctx, g.stream, next-1, d == v.to && g.resume[source].position != afterLog)
			if err != nil {
				return nil, err
			}

			// The link event points to another event. Get that event's log position from the link's metadata.
			var about struct {
				Commit  *int64 `json:"$c"`
				Prepare int64  `json:"$p"`
			}
			switch {
			case link == nil && d == v.to && g.resume[source].position != afterLog:
				return behind("on the target it resumes at %d, which the stream has not reached yet; let the projections catch up", next), nil
			case link == nil:
				p.position = afterLog
			case json.Unmarshal(link.Metadata, &about) != nil || about.Commit == nil:
				v.notes.Add(noteGroupPosition+"their links do not record the positions of the events", g.String())
				return nil, nil //nolint:nilerr // the note says it
			default:
				p.position = (eventstore.Position{Commit: *about.Commit, Prepare: about.Prepare})
				if link.Number < next {
					p.position = justAfter(p.position)
				}
			}
		}
		p.inLog = true
	}
	return nil, nil
}

// awaitLink reads a projection's stream from the given event number, and returns the first event, or nil if there is
// none. If wait is true, it keeps polling for that event as long as the stream is still growing.
func (d *side) awaitLink(ctx context.Context, stream string, number int64, wait bool) (*eventstore.Event, error) {
	for before, grown := int64(-1), time.Now(); ; {
		link, _, err := d.readFirst(ctx, stream, eventstore.At(number))
		if link != nil {
			return link.Event, nil
		}
		if err != nil || !wait {
			return nil, err
		}

		_, last, err := d.readLast(ctx, stream)
		if last > before {
			before = last
			grown = time.Now()
		}
		if err != nil || time.Since(grown) > projectionTimeout {
			return nil, err
		}

		if err := pause.For(ctx, recheckDelay); err != nil {
			return nil, err
		}
	}
}

// logRange is a part of the log that we must reread on both servers, to compare how far the listed groups have got.
type logRange struct {
	start, end int // indexes into the list of alignments, which are pairs of matching positions in the two logs
	groups     []*group
}

// comparePositionsInLog checks that the copied groups will neither skip nor repeat events. It covers the
// groups that subscribe to $all or to a projection's stream.
func (v *Verifier) comparePositionsInLog(ctx context.Context, groups []*group) error {
	points := append(slices.Clip(v.order.alignments), alignment{v.order.last, [2]eventstore.Position{afterLog, afterLog}})

	// Work out which part of the logs to reread for each group. Each entry of points is a place up to which both
	// servers have the same events. Take the nearest one before the group's checkpoints, and the nearest one after
	// them. Outside of that range, the servers agree on what the group has handled.
	var all []*logRange
	for _, g := range groups {
		if !g.resume[target].inLog {
			continue
		}

		from, to := g.resume[source].position, g.resume[target].position
		start := sort.Search(len(points), func(i int) bool {
			return points[i].before[source].Compare(from) >= 0 || points[i].before[target].Compare(to) >= 0
		}) - 1
		end := sort.Search(len(points), func(i int) bool {
			return points[i].after[source].Compare(from) >= 0 && points[i].after[target].Compare(to) >= 0
		})
		start = max(start, 0)
		if start < end {
			all = append(all, &logRange{start, end, []*group{g}})
		}
	}

	// Merge overlapping ranges, so that each part of the logs is read only once.
	slices.SortFunc(all, func(a, b *logRange) int { return cmp.Compare(a.start, b.start) })
	var joined []*logRange
	for _, s := range all {
		if n := len(joined); n > 0 && s.start < joined[n-1].end {
			joined[n-1].end = max(joined[n-1].end, s.end)
			joined[n-1].groups = append(joined[n-1].groups, s.groups...)
		} else {
			joined = append(joined, s)
		}
	}
	if len(joined) == 0 {
		return nil
	}

	categoryOf, rejected, err := v.from.readCategoryRule(ctx)
	if err != nil {
		return err
	}
	for _, s := range joined {
		for _, g := range s.groups {
			if rejected != nil && strings.HasPrefix(g.stream, scope.CategoryPrefix) {
				v.notes.Add(noteGroupCategory+rejected.text, g.String())
			}
		}
	}

	// Find the log position of the newest event in the streams that the target server has but the source does not.
	own := int64(-1)
	for _, s := range v.streams {
		if !s.inSource {
			own = max(own, s.in[target].written)
		}
	}

	return parallel.Each(ctx, maxParallelGroups, joined, func(ctx context.Context, s *logRange) error {
		err := v.compareRange(ctx, s.groups, points[s.start].after, points[s.end].before, categoryOf)
		for _, g := range s.groups {
			if g.repeated != "" && g.resume[target].position.Commit <= own {
				g.repeated = ""
				v.notes.Add("groups will receive some events again, because they start before events that exist only on the target", g.String())
			}
		}
		return err
	})
}

// compareRange checks that the copied groups will neither skip nor repeat an event between first and last.
// Both bounds have one log position per server. An offending event is recorded in the group.
func (v *Verifier) compareRange(ctx context.Context, groups []*group, first, last [2]eventstore.Position, categoryOf func(string) string) error {
	read := func(d *side, f func(event, *eventstore.ResolvedEvent)) error {
		c := d.open(eventstore.AllStreams, eventstore.AtPosition(first[d.index]), v.Select.Filter())
		c.upTo = last[d.index]
		return c.each(ctx, func(r *eventstore.ResolvedEvent) error {
			if e := v.shared(r.Event); e.stream != nil {
				f(e, r)
			}
			return nil
		})
	}

	slices.SortFunc(groups, func(a, b *group) int { return a.resume[source].position.Compare(b.resume[source].position) })

	// Read the source server's log to learn which groups have yet to handle each event. For example, step{7, 2} means
	// that groups[:2] have yet to handle a stream's events from number 7 on.
	type step struct {
		number int64
		groups int
	}
	steps, passed := make(map[*stream][]step), 0
	err := read(v.from, func(e event, r *eventstore.ResolvedEvent) {
		for passed < len(groups) && groups[passed].resume[source].position.Compare(r.Position) <= 0 {
			passed++
		}
		if list := steps[e.stream]; len(list) == 0 || list[len(list)-1].groups != passed {
			steps[e.stream] = append(list, step{e.number, passed})
		}
	})
	if err != nil {
		return err
	}

	gets := make([]func(*eventstore.Event) bool, len(groups))
	for i, g := range groups {
		gets[i] = g.filter(categoryOf)
		if where := g.in[source].Filter.Where(); !where.IsZero() && where.CheckMatch() != nil {
			v.notes.Add("the positions of these groups were compared without their filters, which only a server can evaluate", g.String())
		}
	}

	// Check that on the target server, each group will get exactly the events that it has not handled on the source.
	return read(v.to, func(e event, r *eventstore.ResolvedEvent) {
		list := steps[e.stream]
		at := sort.Search(len(list), func(i int) bool { return list[i].number > e.number })
		if at == 0 { // we did not see this event in the source's log, so it has expired and been removed there
			return
		}

		for i, g := range groups {
			switch unhandled, delivered := i < list[at-1].groups, g.resume[target].position.Compare(r.Position) <= 0; {
			case unhandled && !delivered && g.skipped == "" && gets[i](r.Event):
				g.skipped = e.String()
			// Don't report a link event as repeated. A projection drops broken links, so the group may never get it.
			case r.Event.Type == "$>" && g.stream != eventstore.AllStreams:
			case !unhandled && delivered && g.repeated == "" && !v.Unordered && v.order.problem == nil && gets[i](r.Event):
				g.repeated = e.String()
			}
		}
	})
}

// filter returns a function that reports whether an event in $all belongs to the group's stream and passes its filter.
func (g *group) filter(categoryOf func(string) string) func(*eventstore.Event) bool {
	if category, ok := strings.CutPrefix(g.stream, scope.CategoryPrefix); ok {
		return func(e *eventstore.Event) bool {
			return !strings.HasPrefix(e.Stream, "$") && categoryOf(e.Stream) == category
		}
	}
	if eventType, ok := strings.CutPrefix(g.stream, scope.TypePrefix); ok {
		return func(e *eventstore.Event) bool { return !strings.HasPrefix(e.Stream, "$") && e.Type == eventType }
	}
	where := g.in[source].Filter.Where()
	return func(e *eventstore.Event) bool { return where.IsZero() || where.Match(e) }
}

// readCategoryRule returns a function that extracts the category from a stream name, following the configuration of
// this server's $by_category projection. If the server rejects the read, the function follows the default rule, and
// rejected says why.
func (d *side) readCategoryRule(ctx context.Context) (categoryOf func(stream string) string, rejected *problem, err error) {
	e, _, err := d.readLast(ctx, scope.ProjectionPrefix+"$by_category")
	rejected, err = rejectionProblem(err)
	if err != nil {
		return nil, nil, err
	}

	var definition struct{ Query string }
	if e != nil {
		_ = json.Unmarshal(e.Event.Data, &definition) // on failure, we use the default rule
	}

	index, separator := strings.Index, "-"
	if words := strings.Fields(definition.Query); len(words) > 0 {
		separator = words[len(words)-1]
		if !strings.EqualFold(words[0], "first") {
			index = strings.LastIndex
		}
	}
	return func(stream string) string { return stream[:max(index(stream, separator), 0)] }, rejected, nil
}
