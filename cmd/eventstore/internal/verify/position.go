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

// place is where a group continues on one server.
type place struct {
	at     eventstore.Checkpoint
	stored bool // it is a checkpoint, and not the start in the settings
	exact  bool // see creation

	// For a group on $all or on a projection, it delivers the events from this position in the log on.
	inLog    bool
	position eventstore.Position
}

func justAfter(p eventstore.Position) eventstore.Position {
	return eventstore.Position{Commit: p.Commit, Prepare: p.Prepare + 1}
}

// nextNumber returns the first event number that a reader gets from a checkpoint.
func nextNumber(at eventstore.Checkpoint) int64 {
	number, _ := at.Number()
	if at.Exclusive() {
		number++
	}
	return number
}

// readPlace returns the place of a group, or the reason why it is not known.
func (d *side) readPlace(ctx context.Context, g *groupconfig.Group, useCheckpoint bool) (p place, unknown string, err error) {
	p = place{at: g.From, exact: true}
	e, _, err := d.final(ctx, groupconfig.CheckpointStream(g.Stream, g.Name))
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
		p.at, p.exact = eventstore.At(created.last+1), created.exact
		if scope.Renumbered(g.Stream) {
			p.at = eventstore.AfterPosition(created.position)
		}
	}
	return p, "", nil
}

// findPlaces finds the places of a group on both servers. For a stream that keeps its numbers, it compares them too.
func (v *Verifier) findPlaces(ctx context.Context, g *group) (*problem, error) {
	for _, d := range []*side{v.from, v.to} {
		// The server moves the checkpoint of a filtered group without a consumer, even past events that the group has to deliver.
		p, unknown, err := d.readPlace(ctx, g.in[d.index], d == v.from || g.in[target].Filter == nil)
		g.places[d.index] = p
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
	want, got := nextNumber(g.places[source].at), nextNumber(g.places[target].at)
	if s := v.byName[g.stream]; s != nil { // hidden events are not delivered
		first := min(s.first, max(s.in[source].last, s.in[target].last)+1)
		if s.in[source].hard {
			return nil, nil
		}
		want, got = max(want, first), max(got, first)
	}
	if got > want {
		g.skipped = "event " + itoa(want)
	} else if got < want {
		g.repeated = "event " + itoa(got)
	}
	return nil, nil
}

// projectionPatience is how long the stream of a projection may lack the link before a group without growing.
const projectionPatience = 10 * time.Second

// findPositions converts the places of a group on $all or on a projection to positions in the logs.
func (v *Verifier) findPositions(ctx context.Context, g *group) (*problem, error) {
	if v.to.blind {
		return nil, nil
	}
	for _, d := range []*side{v.from, v.to} {
		p := &g.places[d.index]
		position, isPosition := p.at.Position()
		switch next := nextNumber(p.at); {
		case isPosition && p.at.Exclusive():
			p.position = justAfter(position)
		case isPosition, next == 0:
			p.position = position
		default:
			link, err := d.awaitLink(ctx, g.stream, next-1, d == v.to && g.places[source].position != afterLog)
			if err != nil {
				return nil, err
			}
			// A projection writes the position of each event into the metadata of its link.
			var about struct {
				Commit  *int64 `json:"$c"`
				Prepare int64  `json:"$p"`
			}
			switch {
			case link == nil && d == v.to && g.places[source].position != afterLog:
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

// awaitLink returns the first link from a number on, or nil. It can wait for a projection that is behind.
func (d *side) awaitLink(ctx context.Context, stream string, number int64, wait bool) (*eventstore.Event, error) {
	for before, grown := int64(-1), time.Now(); ; {
		link, _, err := d.first(ctx, stream, eventstore.At(number))
		if link != nil {
			return link.Event, nil
		}
		if err != nil || !wait {
			return nil, err
		}
		_, last, err := d.final(ctx, stream)
		if last > before {
			before, grown = last, time.Now()
		}
		if err != nil || time.Since(grown) > projectionPatience {
			return nil, err
		}
		if err := pause.For(ctx, settleTime); err != nil {
			return nil, err
		}
	}
}

// stretch is the part of both logs between two cuts, with the groups whose positions are in it.
type stretch struct {
	start, end int // indexes of cuts
	groups     []*group
}

// comparePositionsInLog finds the events that the groups on $all and on projections skip or repeat. Before a cut that is
// before both positions of a group, it has handled each event on both servers. After a cut that is after both, it has handled
// none. So only the logs between these cuts are read, once for all groups that are near each other.
func (v *Verifier) comparePositionsInLog(ctx context.Context, groups []*group) error {
	cuts := append(slices.Clip(v.order.cuts), cut{v.order.last, [2]eventstore.Position{afterLog, afterLog}})
	var all []*stretch
	for _, g := range groups {
		if !g.places[target].inLog {
			continue
		}
		from, to := g.places[source].position, g.places[target].position
		start := sort.Search(len(cuts), func(i int) bool {
			return cuts[i].before[source].Compare(from) >= 0 || cuts[i].before[target].Compare(to) >= 0
		}) - 1
		end := sort.Search(len(cuts), func(i int) bool {
			return cuts[i].after[source].Compare(from) >= 0 && cuts[i].after[target].Compare(to) >= 0
		})
		start = max(start, 0)
		if start < end {
			all = append(all, &stretch{start, end, []*group{g}})
		}
	}
	slices.SortFunc(all, func(a, b *stretch) int { return cmp.Compare(a.start, b.start) })
	var joined []*stretch
	for _, s := range all {
		if n := len(joined); n > 0 && s.start < joined[n-1].end {
			joined[n-1].end, joined[n-1].groups = max(joined[n-1].end, s.end), append(joined[n-1].groups, s.groups...)
		} else {
			joined = append(joined, s)
		}
	}
	if len(joined) == 0 {
		return nil
	}
	categoryOf, err := v.from.readCategoryRule(ctx)
	if err != nil {
		return err
	}
	own := int64(-1) // the commit position of the last event in a stream that only the target has
	for _, s := range v.streams {
		if !s.inSource {
			own = max(own, s.in[target].written)
		}
	}
	return parallel.Each(ctx, manyGroups, joined, func(ctx context.Context, s *stretch) error {
		err := v.compareStretch(ctx, s.groups, cuts[s.start].after, cuts[s.end].before, categoryOf)
		for _, g := range s.groups {
			if g.repeated != "" && g.places[target].position.Commit <= own {
				g.repeated = ""
				v.notes.Add("groups will receive some events again, because they start before events that exist only on the target", g.String())
			}
		}
		return err
	})
}

// compareStretch compares the positions of groups with the shared events from first to last.
func (v *Verifier) compareStretch(ctx context.Context, groups []*group, first, last [2]eventstore.Position, categoryOf func(string) string) error {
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
	slices.SortFunc(groups, func(a, b *group) int { return a.places[source].position.Compare(b.places[source].position) })
	// From the number of a step on, so many of the sorted groups have not handled the events of a stream in the source.
	type step struct {
		number int64
		groups int
	}
	steps, passed := make(map[*stream][]step), 0
	err := read(v.from, func(e event, r *eventstore.ResolvedEvent) {
		for passed < len(groups) && groups[passed].places[source].position.Compare(r.Position) <= 0 {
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
	return read(v.to, func(e event, r *eventstore.ResolvedEvent) {
		list := steps[e.stream]
		at := sort.Search(len(list), func(i int) bool { return list[i].number > e.number })
		if at == 0 { // it has expired, and the source has scavenged it
			return
		}
		for i, g := range groups {
			switch unhandled, delivered := i < list[at-1].groups, g.places[target].position.Compare(r.Position) <= 0; {
			case unhandled && !delivered && g.skipped == "" && gets[i](r.Event):
				g.skipped = e.String()
			case r.Event.Type == "$>" && g.stream != eventstore.AllStreams: // a projection does not list a link whose target it lacks
			case !unhandled && delivered && g.repeated == "" && !v.Unordered && v.order.problem == nil && gets[i](r.Event):
				g.repeated = e.String()
			}
		}
	})
}

// filter returns a function that reports whether a group gets an event of the log.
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

// readCategoryRule returns how the projection $by_category finds the category in the name of a stream.
func (d *side) readCategoryRule(ctx context.Context) (func(stream string) string, error) {
	e, _, err := d.final(ctx, scope.ProjectionPrefix+"$by_category")
	if _, err := refused(err); err != nil {
		return nil, err
	}
	var definition struct{ Query string }
	if e != nil {
		_ = json.Unmarshal(e.Event.Data, &definition) // then the default applies
	}
	index, separator := strings.Index, "-"
	if words := strings.Fields(definition.Query); len(words) > 0 {
		separator = words[len(words)-1]
		if !strings.EqualFold(words[0], "first") {
			index = strings.LastIndex
		}
	}
	return func(stream string) string { return stream[:max(index(stream, separator), 0)] }, nil
}
