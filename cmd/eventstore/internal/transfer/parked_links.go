package transfer

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// missingEventNumber is an event number that no stream reaches. We use it to copy a broken link, so that the link stays
// broken on the target server.
const missingEventNumber = math.MaxInt32 - 1

// rawLinks collects the rawLink of each parked (dead-lettered) message, if the function lacks returns true for it. It
// skips consumer groups that could not be copied.
func (p *plan) rawLinks(lacks func(*rawLink) bool) (links []*rawLink) {
	for _, g := range p.groups {
		if g.err != nil || g.parked == nil {
			continue
		}
		for _, m := range g.parked.messages {
			if m.raw != nil && lacks(m.raw) {
				links = append(links, m.raw)
			}
		}
	}
	return links
}

// readLinks looks up which original event each parked (dead-lettered) message stands for. Some messages only name an
// entry in a projection's stream, and that entry can have another number on the target server.
func (f *serverSource) readLinks(ctx context.Context, p *plan) error {
	links := p.rawLinks(func(l *rawLink) bool { return l.to == nil })
	return streamcopy.EachIndex(ctx, len(links), func(ctx context.Context, i int) error {
		l := links[i]
		page, err := f.Page(ctx, l.stream, eventstore.At(max(l.number, 0)), 1)
		if err != nil {
			return fmt.Errorf("read parked event %d@%s: %w", l.number, l.stream, err)
		}

		l.to = new(ParkedLink)
		if len(page.Events) > 0 {
			if e := page.Events[0].Event; e.Number == l.number && e.Type == streamcopy.LinkType {
				l.to.Data = string(e.Data)
				l.to.Metadata = string(e.Metadata)
			}
		}
		return nil
	})
}

// findLinks gives each of links the event number that is right for the target server. It searches that server's
// version of the projection's stream for the entry that stands for the same original event.
func (t *serverSink) findLinks(ctx context.Context, p *plan, stream string, links []*rawLink) error {
	refs := newRefTracker(&p.Select)
	refOf := func(l *rawLink) eventRef {
		return refs.refOfLink(streamcopy.LinkType, []byte(l.to.Data), []byte(l.to.Metadata))
	}

	wanted := make(map[eventRef][]*rawLink)
	for _, l := range links {
		ref := refOf(l)
		// Search only for events that the target may have. Deleted or expired events are not copied.
		replayable := p.copies(ref) || ref.isOptional()
		if l.copied == nil && replayable {
			wanted[ref] = append(wanted[ref], l)
		}
	}

	slices.SortFunc(links, func(a, b *rawLink) int { return cmp.Compare(a.number, b.number) })
	target := newCursor(t.Server, stream, eventstore.Start)
	atEnd := false
	for _, l := range links {
		ref := refOf(l)
		if wanted[ref] != nil && !atEnd {
			if x := t.translators[stream]; x != nil {
				target.skipTo(x.pairs[x.pairBefore(eventstore.At(l.number))].target.checkpoint)
			}

			var err error
			atEnd, err = target.each(ctx, func(e *entry) bool {
				found := refs.refOfLink(e.Event.Type, e.Event.Data, e.Event.Metadata)
				for _, same := range wanted[found] {
					same.copied = fmt.Appendf(nil, "%d@%s", e.Event.Number, stream)
				}
				delete(wanted, found)
				return wanted[ref] != nil
			})
			if err != nil {
				return err
			}
		}

		switch {
		case l.copied != nil:
		case p.copies(ref) && scope.Renumbered(stream) && stream != metadataLinks && t.Projections[projectionOf(stream)] != streamcopy.Stopped && !p.CategoriesDiffer():
			return behindError(stream, ref)
		case l.to.Data == "":
			l.copied = fmt.Appendf(nil, "%d@%s", missingEventNumber, stream)
		default:
			// The target's projection has no entry for this event, so make the message refer to the event itself.
			l.copied = []byte(l.to.Data)
		}
	}
	return nil
}

// copy returns the message in the form in which it must be written to the target server.
func (m *message) copy() eventstore.EventData {
	e := m.EventData
	if m.raw != nil && m.raw.copied != nil {
		e.Data = m.raw.copied
	}
	return e
}
