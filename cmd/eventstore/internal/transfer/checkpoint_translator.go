package transfer

import (
	"context"
	"slices"
	"sort"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
)

// translator translates the checkpoints of all groups of a server on $all, or on the stream of one projection.
//
// It acts as a reader that handles up to pairEvery events of the source at a time. After each step, it moves past these events
// on the target too, and records both checkpoints as a pair. To translate a checkpoint between two pairs, it reads only the
// events between them again. Each round adds the pairs for its own events, so the downtime does not depend on the size of the log.
type translator struct {
	plan       *plan
	from       *serverSource
	projection projectionWait

	source, target *cursor
	handled, seen  *refTracker // the events that source and target have passed
	pairs          []checkpointPair

	// What the last step has handled, and the target has not shown yet. The last pair can move until it has.
	required map[string]int64 // the last such event of each stream
	optional []eventRef

	starts map[eventstore.Checkpoint]groupStart // the results of the last call of translate
}

// groupStart says where a group resumes on the target.
type groupStart struct {
	checkpoint eventstore.Checkpoint
	redelivers bool // handled events follow the checkpoint
}

// checkpointPair is a checkpoint of the source with its translation.
type checkpointPair struct {
	source eventstore.Checkpoint
	target groupStart
}

// pairEvery is how many events of the source are between two pairs at most.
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
		pairs:      make([]checkpointPair, 1), // the starts of both streams
		required:   make(map[string]int64),
	}
}

func compareCheckpoints(a, b eventstore.Checkpoint) int {
	order, _ := a.Compare(b)
	return order
}

// addPairs adds pairs up to the last of some checkpoints, or with wholeRound up to the end of the round. It returns errBehind if
// the target's projection has not got so far. The next call continues.
func (x *translator) addPairs(ctx context.Context, checkpoints []eventstore.Checkpoint, wholeRound bool) error {
	ahead := slices.SortedFunc(slices.Values(checkpoints), compareCheckpoints)
	x.source.forgetEnd()
	x.target.forgetEnd()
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

// advanceSource handles the next events of the source, adds a pair after them, and returns how many they are. It stops at the
// first of some sorted checkpoints, whose translation then needs no further reads.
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

// isAfterRound reports whether an event of the source, or the event of a link, is left for a later round.
func (p *plan) isAfterRound(e *entry) bool {
	return originOf(&e.ResolvedEvent).position.Compare(p.UpTo) > 0
}

// handle records the next event of the source, and what the target must show for it.
func (x *translator) handle(e *entry) {
	ref := x.handled.refOf(e)
	if x.from.isCut(x.plan, e, ref) {
		return
	}
	x.handled.add(ref)
	switch {
	case x.plan.copies(ref) && !x.seen.has(ref):
		if x.plan.keepsOrderOf(x.source.stream) { // the last one is enough, and the target may have truncated the others
			clear(x.required)
		}
		x.required[ref.stream] = ref.number
	case ref.isOptional() && !e.All:
		x.optional = append(x.optional, ref)
	}
}

// missesOptional reports whether the target ends at the last pair, without an optional link that is handled.
func (x *translator) missesOptional() bool {
	unseen := func(ref eventRef) bool { return !x.seen.has(ref) }
	return len(x.target.buffered) == 0 && slices.ContainsFunc(x.optional, unseen)
}

// advanceTarget moves the last pair to the first unhandled event of the target.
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
		// The next link is unhandled, although a handled one is still missing. So one of the projections has skipped a link.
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

// passHandled reads the target up to the first unhandled event after skipTo. It reports whether it has reached the end instead.
func (x *translator) passHandled(ctx context.Context, skipTo eventstore.Checkpoint) (atEnd bool, err error) {
	return x.target.each(ctx, func(e *entry) bool {
		ref := x.seen.refOf(e)
		if ref.matters() && !x.handled.has(ref) && e.isAfter(skipTo) && !x.plan.isLeftover(e, ref) {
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

// checkRequired returns errBehind if an event that the target has not shown is still part of the copy.
func (x *translator) checkRequired() error {
	for stream, number := range x.required {
		ref := eventRef{kind: refEvent, stream: stream, number: number}
		if x.plan.copies(ref) {
			return behind(x.target.stream, ref)
		}
	}
	return nil
}

// skipCause is the result of findSkipped.
type skipCause int

const (
	orderUnknown    skipCause = iota // the target has a link to a stream that the source does not have
	skippedBySource                  // the target has the link of a handled event further on
	skippedByTarget                  // the target continues with a link that the source has further on
	targetEnds                       // before any of these
)

// findSkipped reads ahead on both sides without moving their cursors. With skippedBySource, at is after the handled link.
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
		case ref.matters() && !x.plan.sourceHas(ref.stream):
			cause = orderUnknown
		default:
			return true
		}
		return false
	})
	return cause, at, err
}

// pairBefore returns the index of the last pair that is not after a checkpoint of the source.
func (x *translator) pairBefore(at eventstore.Checkpoint) int {
	return sort.Search(len(x.pairs), func(i int) bool { return ordering.Before(at, x.pairs[i].source) }) - 1
}

// translate sets starts for some checkpoints that addPairs has reached.
func (x *translator) translate(ctx context.Context, checkpoints []eventstore.Checkpoint) error {
	starts := make(map[eventstore.Checkpoint]groupStart, len(checkpoints))
	var between []eventstore.Checkpoint
	for _, at := range checkpoints {
		i := x.pairBefore(at)
		pair := x.pairs[i]
		earlier, isTranslated := x.starts[at]
		switch {
		case len(x.pairs) == 1 && at.Exclusive(): // the source hides all links that were handled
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

// translateBetween translates a checkpoint between two pairs. The target has the first unhandled event between them too.
func (x *translator) translateBetween(ctx context.Context, at eventstore.Checkpoint) (groupStart, error) {
	i := x.pairBefore(at)
	lower, upper := x.pairs[i], x.pairs[i+1]
	// Without the events before them, two deletes of a stream have the same ref. If only one of them is handled, the reader
	// gets both.
	refs := newRefTracker(&x.plan.Select)
	handled := make(map[eventRef]bool) // for each event between the pairs
	_, err := newCursor(x.source.server, x.source.stream, lower.source).each(ctx, func(e *entry) bool {
		if e.isAfter(upper.source) {
			return false
		}
		ref := refs.refOf(e)
		if ref.matters() && !x.from.isCut(x.plan, e, ref) {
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
