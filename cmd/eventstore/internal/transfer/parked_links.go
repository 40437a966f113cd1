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

// missingEventNumber is an event number that no stream reaches. A copied message points to it if its original link is
// gone.
const missingEventNumber = math.MaxInt32 - 1

// rawLinks returns the parked links into projection streams for which lacks returns true. It skips failed groups.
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

// readLinks fetches the projection links that parked messages point to, so that they can be found on the target.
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

// findLinks translates parked messages that point into one projection's stream. Each message is redirected to the
// target's link for the same event.
func (t *serverSink) findLinks(ctx context.Context, p *plan, stream string, links []*rawLink) error {
	refs := newRefTracker(&p.Select)
	refOf := func(l *rawLink) eventRef {
		return refs.refOfLink(streamcopy.LinkType, []byte(l.to.Data), []byte(l.to.Metadata))
	}

	wanted := make(map[eventRef][]*rawLink)
	for _, l := range links {
		ref := refOf(l)
		replayable := p.copies(ref) || ref.isOptional() // an event hidden by metadata cannot be replayed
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
			// The target has no such link, so point to the event itself, as a group that resolves links does.
			l.copied = []byte(l.to.Data)
		}
	}
	return nil
}

// copy returns the message as it should be written to the target, with its link translated if necessary.
func (m *message) copy() eventstore.EventData {
	e := m.EventData
	if m.raw != nil && m.raw.copied != nil {
		e.Data = m.raw.copied
	}
	return e
}
