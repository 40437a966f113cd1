package transfer

import (
	"context"
	"slices"
	"sort"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
)

// translator converts group checkpoints in one stream of a source server to checkpoints on the target. The stream is
// $all or a projection's stream.
//
// It simulates a reader that handles the source in batches. After each batch, it moves past the same events on the
// target and records both checkpoints as a pair. Translating a checkpoint then rereads only the events between two
// pairs. Each round adds the pairs for its own events, so the downtime does not depend on the size of the log.
type translator struct {
	plan       *plan
	from       *serverSource
	projection projectionWait

	source, target *cursor
	handled, seen  *refTracker // the events read so far from the source and from the target, respectively
	pairs          []checkpointPair

	// The events of the last batch that have not appeared on the target yet. The last pair can move until they do.
	required map[string]int64 // the number of the last missing event of each stream
	optional []eventRef

	starts map[eventstore.Checkpoint]groupStart // the latest results of translate, by source checkpoint
}

// groupStart says where a group resumes on the target.
type groupStart struct {
	checkpoint eventstore.Checkpoint
	redelivers bool // the group will receive some events again that it has already handled
}

// checkpointPair is a checkpoint of the source with its translation.
type checkpointPair struct {
	source eventstore.Checkpoint
	target groupStart
}

// pairEvery is the maximum number of source events that a translator reads before it records a checkpoint pair.
const pairEvery = 512

func newTranslator(p *plan, to streamcopy.Server, from *serverSource, stream string) *translator {
	return &translator{
		plan:       p,
		from:       from,
		projection: projectionWait{target: to, stream: stream, inUse: p.InUse},
		source:     newCursor(from.Server, stream, eventstore.Start),
		target:     newCursor(to, stream, eventstore.Start),
		handled:    newRefTracker(&p.Select),
		seen:       newRefTracker(&p.Select),
		pairs:      make([]checkpointPair, 1), // the first pair is the start of both streams
		required:   make(map[string]int64),
	}
}

func compareCheckpoints(a, b eventstore.Checkpoint) int {
	order, _ := a.Compare(b)
	return order
}

// addPairs reads both servers and records checkpoint pairs, until it has passed all the given checkpoints. With
// wholeRound, it continues to the end of the round.
//
// It returns errBehind if the target's projection has not caught up. The next call resumes where this call stopped.
func (x *translator) addPairs(ctx context.Context, checkpoints []eventstore.Checkpoint, wholeRound bool) error {
	ahead := slices.SortedFunc(slices.Values(checkpoints), compareCheckpoints)
	x.source.clearEnd()
	x.target.clearEnd()

	for {
		if err := x.advanceTarget(ctx); err != nil {
			return err
		}
		err := x.projection.forOptional(ctx, x.missesOptional, x.advanceTarget)
		x.optional = nil
		if err != nil {
			return err
		}

		for len(ahead) > 0 && !ordering.Before(x.source.at, ahead[0]) {
			ahead = ahead[1:]
		}
		if len(ahead) == 0 && !wholeRound {
			return nil
		}

		count, err := x.advanceSource(ctx, ahead)
		if err != nil || count == 0 {
			return err
		}
	}
}

// advanceSource reads the next batch of source events, records a pair after it, and returns its size. The batch stops
// at the next checkpoint in the sorted list ahead, so that translating that checkpoint needs no further reads.
func (x *translator) advanceSource(ctx context.Context, ahead []eventstore.Checkpoint) (count int, err error) {
	_, err = x.source.each(ctx, func(e *entry) bool {
		for count == 0 && len(ahead) > 0 && e.isAfter(ahead[0]) {
			ahead = ahead[1:]
		}
		atCheckpoint := len(ahead) > 0 && e.isAfter(ahead[0])
		if atCheckpoint || count == pairEvery || x.plan.isAfterRound(e) {
			return false
		}

		count++
		x.handle(e)
		return true
	})

	if count > 0 {
		x.pairs = append(x.pairs, checkpointPair{source: x.source.at, target: groupStart{checkpoint: x.target.at}})
		x.plan.Progress.Step().Events.Add(int64(count))
	}
	return count, err
}

// isAfterRound reports whether a source event belongs to a later round. For a link, the original event decides.
func (p *plan) isAfterRound(e *entry) bool {
	return originOf(&e.ResolvedEvent).position.Compare(p.UpTo) > 0
}

// handle marks a source event as handled, and records whether it still has to appear on the target.
func (x *translator) handle(e *entry) {
	ref := x.handled.refOf(e)
	if x.from.isFromInterruptedAppend(x.plan, e, ref) {
		return
	}

	x.handled.add(ref)
	switch {
	case x.plan.copies(ref) && !x.seen.has(ref):
		if x.plan.keepsOrderOf(x.source.stream) {
			// With the same order, waiting for the last event is enough. The target may have truncated earlier links.
			clear(x.required)
		}
		x.required[ref.stream] = ref.number
	case ref.isOptional() && !e.All:
		x.optional = append(x.optional, ref)
	}
}

// missesOptional reports whether the target has been read to its end, while a handled link may still arrive there. It
// checks only the links that a projection might never write.
func (x *translator) missesOptional() bool {
	unseen := func(ref eventRef) bool { return !x.seen.has(ref) }
	return len(x.target.buffered) == 0 && slices.ContainsFunc(x.optional, unseen)
}

// advanceTarget moves the target checkpoint of the last pair forward, up to the first unhandled event.
func (x *translator) advanceTarget(ctx context.Context) error {
	start := &x.pairs[len(x.pairs)-1].target
	skipTo := eventstore.Start
	for {
		atEnd, err := x.passHandled(ctx, skipTo)
		*start = groupStart{checkpoint: x.target.at, redelivers: len(x.required) > 0}
		switch {
		case err != nil, len(x.required) == 0:
			return err
		case atEnd:
			return x.checkRequired()
		case !x.plan.keepsOrderOf(x.target.stream):
			return nil
		}

		// The target's next link is unhandled, yet a handled link is still missing. Both servers have the same order,
		// so one of the two projections must have skipped a link.
		cause, at, err := x.findSkipped(ctx)
		if err != nil {
			return err
		}
		switch cause {
		case skippedBySource:
			skipTo = at
		case skippedByTarget:
			clear(x.required)
			start.redelivers = false
			return nil
		case targetEnds:
			return x.checkRequired()
		case orderUnknown:
			return nil
		}
	}
}

// passHandled consumes the target's events until it finds an unhandled event after skipTo, or the stream ends.
func (x *translator) passHandled(ctx context.Context, skipTo eventstore.Checkpoint) (atEnd bool, err error) {
	return x.target.each(ctx, func(e *entry) bool {
		ref := x.seen.refOf(e)
		if ref.mustDeliver() && !x.handled.has(ref) && e.isAfter(skipTo) && !x.plan.isLeftover(e, ref) {
			return false
		}

		x.seen.add(ref)
		hasEventNumber := ref.kind == refEvent || ref.kind == refFiller
		if hasEventNumber && ref.number >= x.required[ref.stream] {
			delete(x.required, ref.stream)
		}
		return true
	})
}

// checkRequired returns errBehind if a handled event is missing on the target, unless the copy no longer includes it.
func (x *translator) checkRequired() error {
	for stream, number := range x.required {
		ref := eventRef{kind: refEvent, stream: stream, number: number}
		if x.plan.copies(ref) {
			return behindError(x.target.stream, ref)
		}
	}
	return nil
}

// skipCause explains why the target's next link is unhandled although a handled link is still missing.
type skipCause int

const (
	orderUnknown    skipCause = iota // the target links to a stream that the source does not have
	skippedBySource                  // a handled link comes later on the target, so the source skipped a link
	skippedByTarget                  // the target continues with a link that comes later in the source
	targetEnds                       // the target's stream ends before the cause becomes clear
)

// findSkipped finds out which server's projection skipped a link. It reads ahead on both without moving their cursors.
// If the source skipped the link, at is the checkpoint after the next handled link on the target.
func (x *translator) findSkipped(ctx context.Context) (cause skipCause, at eventstore.Checkpoint, err error) {
	source, target := *x.source, *x.target

	laterInSource := make(map[eventRef]bool)
	_, err = source.each(ctx, func(e *entry) bool {
		laterInSource[x.handled.refOf(e)] = true
		return len(laterInSource) < pairEvery
	})
	if err != nil {
		return cause, at, err
	}

	cause = targetEnds
	_, err = target.each(ctx, func(e *entry) bool {
		ref := x.seen.refOf(e)
		switch {
		case x.plan.copies(ref) && x.handled.has(ref):
			cause, at = skippedBySource, e.Checkpoint()
		case x.plan.copies(ref) && laterInSource[ref]:
			cause = skippedByTarget
		case ref.mustDeliver() && !x.plan.sourceHas(ref.stream):
			cause = orderUnknown
		default:
			return true
		}
		return false
	})
	return cause, at, err
}

// pairBefore returns the index of the last pair at or before the given source checkpoint.
func (x *translator) pairBefore(at eventstore.Checkpoint) int {
	return sort.Search(len(x.pairs), func(i int) bool { return ordering.Before(at, x.pairs[i].source) }) - 1
}

// translate converts source checkpoints and stores the results in x.starts. addPairs must have reached them first.
func (x *translator) translate(ctx context.Context, checkpoints []eventstore.Checkpoint) error {
	starts := make(map[eventstore.Checkpoint]groupStart, len(checkpoints))
	var between []eventstore.Checkpoint
	for _, at := range checkpoints {
		i := x.pairBefore(at)
		pair := x.pairs[i]
		earlier, isTranslated := x.starts[at]
		switch {
		case len(x.pairs) == 1 && at.Exclusive(): // the source's metadata hides all handled links
			starts[at] = groupStart{checkpoint: pair.target.checkpoint, redelivers: true}
		case i == len(x.pairs)-1 || pair.source == at:
			starts[at] = pair.target
		case isTranslated:
			starts[at] = earlier
		case !slices.Contains(between, at):
			between = append(between, at)
		}
	}

	found := make([]groupStart, len(between))
	err := streamcopy.EachIndex(ctx, len(between), func(ctx context.Context, i int) (err error) {
		found[i], err = x.translateBetween(ctx, between[i])
		return err
	})
	if err != nil {
		return err
	}

	for i, at := range between {
		starts[at] = found[i]
	}
	x.starts = starts
	return nil
}

// translateBetween translates a source checkpoint that lies between two pairs. It rereads only that range on both
// servers, because the target's first unhandled event lies between the same two pairs.
func (x *translator) translateBetween(ctx context.Context, at eventstore.Checkpoint) (groupStart, error) {
	i := x.pairBefore(at)
	lower, upper := x.pairs[i], x.pairs[i+1]

	// This tracker has not seen the earlier events, so two deletes of one stream get the same ref. If the reader has
	// handled only one of the two deletes, it receives both.
	refs := newRefTracker(&x.plan.Select)
	handled := make(map[eventRef]bool) // whether each event between the two pairs has been handled
	_, err := newCursor(x.source.server, x.source.stream, lower.source).each(ctx, func(e *entry) bool {
		if e.isAfter(upper.source) {
			return false
		}
		ref := refs.refOf(e)
		if ref.mustDeliver() && !x.from.isFromInterruptedAppend(x.plan, e, ref) {
			handled[ref.mapKey()] = !e.isAfter(at)
		}
		return true
	})
	if err != nil {
		return groupStart{}, err
	}

	start := upper.target
	found := false
	target := newCursor(x.target.server, x.target.stream, lower.target.checkpoint)
	_, err = target.each(ctx, func(e *entry) bool {
		if e.isAfter(upper.target.checkpoint) {
			return false
		}
		isHandled, isBetween := handled[refs.refOf(e).mapKey()]
		switch {
		case isBetween && !isHandled && !found:
			start.checkpoint = target.at
			found = true
		case isHandled && found:
			start.redelivers = true
		}
		return !found || !start.redelivers
	})
	return start, err
}
