package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// GroupPart continues the preceding group record, which would otherwise be too long for one line.
type GroupPart struct {
	Handled *Handled              `json:"handled,omitempty"`
	Parked  map[int64]*ParkedLink `json:"parked,omitempty"`
}

// partSize is the maximum line length, in bytes, for a consumer group in an export file. Larger groups are split.
const partSize = 32 << 20

// addGroups writes all groups to the export file, each preceded by its parked messages.
func (t *fileSink) addGroups(ctx context.Context, p *plan) error {
	if slices.ContainsFunc(p.groups, func(g *group) bool { return g.err != nil }) {
		return streamcopy.ErrIncomplete
	}

	for _, g := range p.groups {
		if !scope.Renumbered(g.Stream) {
			if err := t.addGroup(g, nil); err != nil {
				return err
			}
		}
	}

	for _, list := range p.groupsByStream() {
		from, isServer := p.From.(*serverSource)
		if !isServer {
			return fmt.Errorf("%w: groups on %s need a server as the source or the target", errors.ErrUnsupported, list[0].Stream)
		}

		// Sort the groups by checkpoint, so that the read for each group can continue where the previous one stopped.
		slices.SortStableFunc(list, func(a, b *group) int { return compareCheckpoints(a.at, b.at) })
		source := newCursor(from.Server, list[0].Stream, eventstore.Start)
		tracker := newRefTracker(&p.Select)
		for _, g := range list {
			var handled *Handled
			if !g.at.IsStart() {
				handled = &tracker.Handled
				_, err := source.each(ctx, func(e *entry) bool {
					if e.isAfter(g.at) || p.isAfterRound(e) {
						return false
					}
					ref := tracker.refOf(e)
					if !from.isFromInterruptedAppend(p, e, ref) {
						tracker.add(ref)
					}
					return true
				})
				if err != nil {
					return err
				}
			}

			if err := t.addGroup(g, handled); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *fileSink) addGroup(g *group, handled *Handled) error {
	if err := t.addParked(g); err != nil {
		return err
	}

	parts := []GroupPart{{}}
	size := 0
	// partFor returns the part to which the given strings should be added. It starts a new part if the last is full.
	partFor := func(texts ...string) *GroupPart {
		need := 64
		for _, text := range texts {
			need += 6 * len(text) // JSON needs up to six bytes to escape one byte
		}
		size += need
		if size > partSize {
			parts = append(parts, GroupPart{})
			size = need
		}

		part := &parts[len(parts)-1]
		if handled != nil && part.Handled == nil {
			part.Handled = newHandled()
		}
		return part
	}

	partFor(g.Stream, g.Name, g.Where.String())
	if handled != nil {
		for name, number := range handled.Streams {
			partFor(name).Handled.Streams[name] = number
		}
		for id := range handled.Links {
			partFor(id).Handled.Links[id] = true
		}
	}
	for i := 0; g.parked != nil && i < len(g.parked.messages); i++ {
		if m := g.parked.messages[i]; m.raw != nil && m.raw.to != nil {
			part := partFor(m.raw.to.Data, m.raw.to.Metadata)
			if part.Parked == nil {
				part.Parked = make(map[int64]*ParkedLink)
			}
			part.Parked[m.number] = m.raw.to
		}
	}

	record := g.Group
	record.Handled = parts[0].Handled
	record.Parked = parts[0].Parked
	t.counted.Groups++
	if err := t.add(&Record{Group: &record}); err != nil {
		return err
	}

	for i := 1; i < len(parts); i++ {
		t.counted.More++
		if err := t.add(&Record{More: &parts[i]}); err != nil {
			return err
		}
	}
	return nil
}

// addParked writes the parked messages of a group as a stream.
func (t *fileSink) addParked(g *group) error {
	k := g.parked
	isUnused := k != nil && k.Last < 0 && len(k.Metadata) == 0
	if k == nil || k.Soft || k.Hard || isUnused {
		return nil
	}

	first := k.Last + 1 - int64(len(k.messages)) // renumber the messages, because export files allow no gaps
	r := &State{Stream: groupStream(g.key(), groupconfig.ParkedSuffix), First: first, Last: k.Last, LastID: k.LastID}
	r.MetadataBase64 = k.metadataTruncatedBefore(first)
	if utf8.Valid(r.MetadataBase64) {
		r.Metadata = string(r.MetadataBase64)
		r.MetadataBase64 = nil
	}
	t.counted.Streams++
	if err := t.add(&Record{State: r}); err != nil {
		return err
	}

	for i, m := range k.messages {
		m.number = first + int64(i)
		t.counted.Events++
		err := t.add(&Record{Event: &eventstore.Event{
			Stream:   r.Stream,
			Number:   m.number,
			ID:       m.ID,
			Type:     m.Type,
			JSON:     m.JSON,
			Data:     m.Data,
			Metadata: m.Metadata,
			Created:  m.created,
		}})
		if err != nil {
			return err
		}
	}
	return nil
}

// fileGroups accumulates the consumer groups that we find while reading an export file.
type fileGroups struct {
	groups []*group
	parked map[string]*parked
}

// add takes one line of an export file. If the line is about a consumer group, add stores it and returns true.
func (f *fileGroups) add(p *plan, r *Record) bool {
	switch {
	case r.State != nil && scope.KindOf(r.State.Stream).Treatment == scope.OfGroups:
		k := newParked()
		k.State, _ = r.State.state()
		k.RunStart = r.State.First
		f.parked[r.State.Stream] = k
		p.SawName(r.State.Stream)
	case r.Event != nil && f.parked[r.Event.Stream] != nil:
		if k := f.parked[r.Event.Stream]; r.Event.Type != scope.FillerType && p.wantsParked(r.Event.Stream) {
			k.messages = append(k.messages, newMessage(r.Event))
		}
	case r.Group != nil:
		g := &group{Group: *r.Group}
		g.Handled = nil
		g.Parked = nil
		if g.Next == math.MinInt64 { // earlier releases wrote this value after a hard delete
			g.Next = 0
		}
		if name := groupStream(g.key(), groupconfig.ParkedSuffix); p.wantsParked(name) {
			g.parked = f.parked[name]
		}
		f.groups = append(f.groups, g)
		g.extend(p, &GroupPart{r.Group.Handled, r.Group.Parked})
	case r.More != nil:
		f.groups[len(f.groups)-1].extend(p, r.More)
	default:
		return false
	}
	return true
}

// extend merges one line of an export file into the group. A large group's data is spread over several lines.
func (g *group) extend(p *plan, part *GroupPart) {
	if part.Handled != nil && p.copiesGroups && p.Select.HasGroupsOf(g.Stream) {
		if g.handled == nil {
			g.handled = new(handledSet)
		}
		g.handled.add(p.names, part.Handled)
	}

	for number, to := range part.Parked {
		if k := g.parked; k != nil {
			if i := k.find(number); i < len(k.messages) && k.messages[i].number == number && k.messages[i].raw != nil {
				k.messages[i].raw.to = to
			}
		}
	}
}

// finish adds the collected groups to the plan. Call it after the whole file has been read.
func (f *fileGroups) finish(p *plan) {
	for _, g := range f.groups {
		p.addGroup(g)
		delete(f.parked, groupStream(g.key(), groupconfig.ParkedSuffix))
	}

	for _, g := range p.groups {
		if g.parked != nil && slices.ContainsFunc(g.parked.messages, func(m *message) bool { return m.raw != nil && m.raw.to == nil }) {
			p.NoteEach(noteGroupLinks, g.key())
		}
	}

	for _, name := range slices.Sorted(maps.Keys(f.parked)) {
		if k := f.parked[name]; k.RunStart <= k.Last {
			p.noteOrphan(name)
		}
	}
}
