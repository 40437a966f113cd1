package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
)

// awaitProjection is await for a run. While following, a projection that is known to run may catch up in a later round.
func (t *serverSink) awaitProjection(ctx context.Context, p *plan, stream string, last bool, f func() error) error {
	if last || t.projections[projectionOf(stream)] != runs {
		return t.await(ctx, stream, p.InUse, projectionPatience, f)
	}
	if err := t.await(ctx, stream, p.InUse, time.Second, f); !errors.Is(err, errBehind) {
		return err
	}
	return nil
}

// placeGroups translates the checkpoints of the groups. It reads each stream once for all of its groups.
func (t *serverSink) placeGroups(ctx context.Context, p *plan, last bool) map[*group]Place {
	lists := p.groupsByStream()
	from, isServer := p.From.(*serverSource)
	for i, list := range lists {
		stream := list[0].Stream
		lists[i] = slices.DeleteFunc(list, func(g *group) bool {
			what, _ := t.decide(p, t.copies[g.key()], g)
			return what == keep || g.at.IsStart() && g.reader == nil && (last || t.projections[projectionOf(stream)] != runs && stream != eventstore.AllStreams)
		})
		if isServer && len(lists[i]) > 0 && t.translators[stream] == nil {
			if t.translators == nil {
				t.translators = make(map[string]*translator)
			}
			t.translators[stream] = newTranslator(p, t.Server, from, stream)
		}
	}
	lists = slices.DeleteFunc(lists, func(list []*group) bool { return len(list) == 0 })
	found := make([][]Place, len(lists))
	_ = eachIndex(ctx, len(lists), func(ctx context.Context, i int) error { // eachGroup reports the end of ctx
		place := t.placeReaders
		if found[i] = make([]Place, len(lists[i])); isServer {
			place = t.placeCheckpoints
		}
		err := place(ctx, p, lists[i], found[i], last)
		for _, g := range lists[i] {
			g.fail(err)
		}
		return nil
	})
	places := make(map[*group]Place)
	for i, list := range found {
		for j, place := range list {
			places[lists[i][j]] = place
		}
	}
	return places
}

// placeCheckpoints finds the places of the groups of a server that are on one stream.
func (t *serverSink) placeCheckpoints(ctx context.Context, p *plan, groups []*group, places []Place, last bool) error {
	stream := groups[0].Stream
	x, stops := t.translators[stream], make([]eventstore.Checkpoint, len(groups))
	for i, g := range groups {
		stops[i] = g.at
	}
	return t.awaitProjection(ctx, p, stream, last, func() error {
		if err := x.sweep(ctx, stops, !last); err != nil {
			return err
		}
		err := x.translate(ctx, stops)
		for i, at := range stops {
			places[i] = x.places[at]
		}
		return err
	})
}

// placeReaders is placeCheckpoints for the groups of a file.
func (t *serverSink) placeReaders(ctx context.Context, p *plan, groups []*group, places []Place, last bool) error {
	stream, readers := groups[0].Stream, make([]*reader, len(groups))
	for i, g := range groups {
		readers[i] = g.reader
	}
	x := t.search(&p.Select, stream, p.columns, readers...)
	x.plan, x.order = p, p.orderIn(stream)
	err := t.awaitProjection(ctx, p, stream, last, func() error {
		if err := x.readOn(ctx); err != nil {
			return err
		}
		for _, r := range x.readers {
			if r.foreign { // a later link cannot move the place
				continue
			}
			for _, m := range r.lacking(p.columns, &x.seen.Handled) {
				if p.copies(m) {
					return behind(stream, m)
				}
			}
		}
		return nil
	})
	if err == nil {
		err = x.settle(ctx, p.InUse)
	}
	for i, r := range x.readers {
		places[i] = r.place
	}
	return err
}

// placeLinks finds the data that the parked links into streams of projections need in the copy.
func (t *serverSink) placeLinks(ctx context.Context, p *plan, last bool) {
	var streams []string
	links := make(map[string][]*rawLink)
	for _, l := range p.rawLinks(func(l *rawLink) bool { return l.to != nil && l.copied == nil }) {
		if links[l.stream] == nil {
			streams = append(streams, l.stream)
			t.runsProjection(ctx, p, projectionOf(l.stream))
		}
		links[l.stream] = append(links[l.stream], l)
	}
	failed := make([]error, len(streams))
	_ = eachIndex(ctx, len(streams), func(ctx context.Context, i int) error { // eachGroup reports the end of ctx
		failed[i] = t.awaitProjection(ctx, p, streams[i], last, func() error { return t.findLinks(ctx, p, streams[i], links[streams[i]]) })
		return nil
	})
	for i, err := range failed {
		for _, g := range p.groups {
			if err != nil && g.parked != nil && slices.ContainsFunc(g.parked.messages, func(m *message) bool {
				return m.raw != nil && m.raw.stream == streams[i] && m.raw.copied == nil
			}) {
				g.fail(fmt.Errorf("find its parked messages: %w", err))
			}
		}
	}
}
