package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
)

// waitForProjection retries f while it fails because the target server has not yet filled the projected stream.
func (t *serverSink) waitForProjection(ctx context.Context, p *plan, stream string, last bool, f func() error) error {
	wait := projectionWait{target: t.Server, stream: stream, inUse: p.InUse}
	if last || t.Projections[projectionOf(stream)] != streamcopy.Running {
		return wait.retry(ctx, projectionTimeout, f)
	}

	// This step will run again later in the copy, so wait only briefly, and don't fail if the projection still lags.
	if err := wait.retry(ctx, time.Second, f); !errors.Is(err, errBehind) {
		return err
	}
	return nil
}

// needsTranslation reports whether to work out now where consumer group g should resume on the target server.
func (t *serverSink) needsTranslation(p *plan, g *group, last bool) bool {
	what, _ := t.decide(p, t.copies[g.key()], g)
	switch {
	case what == keep:
		return false
	case g.hasProgress():
		return true
	case last:
		return false
	}

	// The group has no checkpoint yet, but may save one at the last moment. Do the slow preparation for that now.
	// Otherwise, it would happen at the end of the copy, while the applications are stopped.
	return g.Stream == eventstore.AllStreams || t.Projections[projectionOf(g.Stream)] == streamcopy.Running
}

// findStarts works out where the groups on $all or on a projection's stream should resume on the target server.
func (t *serverSink) findStarts(ctx context.Context, p *plan, last bool) map[*group]groupStart {
	from, isServer := p.From.(*serverSource)
	var lists [][]*group
	for _, list := range p.groupsByStream() {
		list = slices.DeleteFunc(list, func(g *group) bool { return !t.needsTranslation(p, g, last) })
		if len(list) == 0 {
			continue
		}
		lists = append(lists, list)
		stream := list[0].Stream
		if isServer && t.translators[stream] == nil {
			t.translators[stream] = newTranslator(p, t.Server, from, stream)
		}
	}

	find := t.searchStarts
	if isServer {
		find = t.translateStarts
	}

	var mu sync.Mutex
	starts := make(map[*group]groupStart)
	// The only possible error is a canceled or expired context, which the caller reports later.
	_ = streamcopy.EachIndex(ctx, len(lists), func(ctx context.Context, i int) error {
		found, err := find(ctx, p, lists[i], last)

		mu.Lock()
		defer mu.Unlock()
		for j, g := range lists[i] {
			starts[g] = found[j]
			g.fail(err)
		}
		return nil
	})
	return starts
}

// translateStarts converts each consumer group's checkpoint on the source server to the matching one on the target
// server. The groups must all subscribe to the same stream.
func (t *serverSink) translateStarts(ctx context.Context, p *plan, groups []*group, last bool) ([]groupStart, error) {
	stream := groups[0].Stream
	x := t.translators[stream]
	checkpoints := make([]eventstore.Checkpoint, len(groups))
	for i, g := range groups {
		checkpoints[i] = g.at
	}

	err := t.waitForProjection(ctx, p, stream, last, func() error {
		if err := x.addPairs(ctx, checkpoints, !last); err != nil {
			return err
		}
		return x.translate(ctx, checkpoints)
	})

	starts := make([]groupStart, len(groups))
	for i, g := range groups {
		starts[i] = x.starts[g.at]
	}
	return starts, err
}

// searchStarts finds where each consumer group from an export file should resume. It searches the target server
// for the events that the group has handled. The groups must all subscribe to the same stream.
func (t *serverSink) searchStarts(ctx context.Context, p *plan, groups []*group, last bool) ([]groupStart, error) {
	stream := groups[0].Stream
	x := newSearch(t.Server, &p.Select, stream, p.names)
	x.plan = p
	x.projection.inUse = p.InUse
	for _, g := range groups {
		x.readers = append(x.readers, reader{handled: g.handled})
	}

	err := t.waitForProjection(ctx, p, stream, last, func() error {
		if err := x.readNew(ctx); err != nil {
			return err
		}

		for _, r := range x.readers {
			if r.frozen {
				continue
			}
			for _, ref := range x.missingEvents(&r) {
				if p.copies(ref) {
					return behindError(stream, ref)
				}
			}
		}
		return nil
	})
	if err == nil {
		err = x.waitForOptional(ctx)
	}

	starts := make([]groupStart, len(groups))
	for i, r := range x.readers {
		starts[i] = groupStart{checkpoint: r.result.Checkpoint, redelivers: r.result.Repeated > 0}
	}
	return starts, err
}

// translateLinks corrects the event numbers in parked (dead-lettered) messages. Such a message refers to an event by
// its number. In a stream that a projection writes, that number can be different on the target server.
func (t *serverSink) translateLinks(ctx context.Context, p *plan, last bool) {
	var streams []string
	links := make(map[string][]*rawLink)
	for _, l := range p.rawLinks(func(l *rawLink) bool { return l.to != nil && l.copied == nil }) {
		if links[l.stream] == nil {
			streams = append(streams, l.stream)
			t.RunsProjection(ctx, p.Plan, projectionOf(l.stream))
		}
		links[l.stream] = append(links[l.stream], l)
	}

	failed := make([]error, len(streams))
	// The only possible error is a canceled or expired context, which the caller reports later.
	_ = streamcopy.EachIndex(ctx, len(streams), func(ctx context.Context, i int) error {
		failed[i] = t.waitForProjection(ctx, p, streams[i], last, func() error { return t.findLinks(ctx, p, streams[i], links[streams[i]]) })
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
