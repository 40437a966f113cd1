package transfer

import (
	"context"
	"slices"
	"sort"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
)

// translator finds where consumer groups should resume on the target server, given their checkpoints on the source
// server. It covers one stream, which is $all or a projection's stream.
//
// It reads both servers side by side. Every few hundred events, it saves a pair of equivalent checkpoints, one for each
// server. To translate any checkpoint, it then rereads only the events between the two nearest pairs. Most pairs are
// saved while applications still run, so a large log does not prolong the downtime when they switch servers.
type translator struct {
	plan       *plan
	from       *serverSource
	projection projectionWait

	source, target *cursor
	handled, seen  *refTracker // handled has the events read from the source server, seen those read from the target
	pairs          []checkpointPair

	// Events read from the source that have not appeared on the target yet. The last pair can move until they do.
	required map[string]int64 // by stream: the event number that the target server has yet to reach
	optional []eventRef

	starts map[eventstore.Checkpoint]groupStart // where to resume on the target, for each checkpoint on the source
}

// groupStart says where a group resumes on the target.
type groupStart struct {
	checkpoint eventstore.Checkpoint
	redelivers bool // the group will receive some events again that it has already handled
}

// checkpointPair holds a checkpoint on the source server and the equivalent checkpoint on the target server.
type checkpointPair struct {
	source eventstore.Checkpoint
	target groupStart
}

// pairEvery is how many events we read, at most, before we record which source and target checkpoints are equivalent.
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
		pairs:      make([]checkpointPair, 1), // the start on the source server maps to the start on the target
		required:   make(map[string]int64),
	}
}

func compareCheckpoints(a, b eventstore.Checkpoint) int {
	order, _ := a.Compare(b)
	return order
}

// addPairs reads the source and target servers side by side, and saves pairs of equivalent checkpoints along the way.
// It stops after the last of the given checkpoints. With wholeRound, it goes on through all events copied so far.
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

// advanceSource reads the next batch of events from the source server, and saves the checkpoint after them. The batch
// ends early at any of the checkpoints in ahead, which must be sorted. This saves rereading events to find them later.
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

// isAfterRound reports whether e, or the event it links to, lies beyond the part of the log that is being copied now.
func (p *plan) isAfterRound(e *entry) bool {
	return originOf(&e.ResolvedEvent).position.Compare(p.UpTo) > 0
}

// handle records an event read from the source server, and adds it to the events to wait for if the target lacks it.
func (x *translator) handle(e *entry) {
	ref := x.handled.refOf(e)
	if x.from.isFromInterruptedAppend(x.plan, e, ref) {
		return
	}

	x.handled.add(ref)
	switch {
	case x.plan.copies(ref) && !x.seen.has(ref):
		if x.plan.keepsOrderOf(x.source.stream) {
			// Both servers list events in the same order, so wait only for the newest one to reach the target. The
			// earlier ones might never show up, because the target may have truncated its stream.
			clear(x.required)
		}
		x.required[ref.stream] = ref.number
	case ref.isOptional() && !e.All:
		x.optional = append(x.optional, ref)
	}
}

// missesOptional reports whether to wait for a delete or a link that the source server has, but the target does not
// have yet. Waiting helps only once we have read to the end of the target's stream.
func (x *translator) missesOptional() bool {
	unseen := func(ref eventRef) bool { return !x.seen.has(ref) }
	return len(x.target.buffered) == 0 && slices.ContainsFunc(x.optional, unseen)
}

// advanceTarget reads the target server up to the first event that we have not yet read from the source. It saves that
// point as the target's equivalent of our current checkpoint on the source.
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

		// The target's next event is not the one that we expected. Both servers list events in the same order, so one
		// of them must have left an event out. Find out which.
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

// passHandled skips the target server's events that we have already read from the source, and any event up to skipTo.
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

// checkRequired returns errBehind if the target server still lacks an event that it is supposed to receive.
func (x *translator) checkRequired() error {
	for stream, number := range x.required {
		ref := eventRef{kind: refEvent, stream: stream, number: number}
		if x.plan.copies(ref) {
			return behindError(x.target.stream, ref)
		}
	}
	return nil
}

// skipCause says why the source and the target server have different events at the same point of a stream.
type skipCause int

const (
	orderUnknown    skipCause = iota // cannot tell, because the target has events of a stream that the source lacks
	skippedBySource                  // the source server left out an event that the target has
	skippedByTarget                  // the target server left out an event that the source has
	targetEnds                       // the target's stream ends before we can tell which server left out an event
)

// findSkipped finds out which of the two servers left an event out of the stream. It looks ahead without moving the
// cursors. If it was the source, the returned checkpoint is just after the target's next event that both servers have.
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
			cause = skippedBySource
			at = e.Checkpoint()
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

// translate finds the target server's equivalent of each source checkpoint, and stores the results in x.starts. Call
// addPairs with the same checkpoints first.
func (x *translator) translate(ctx context.Context, checkpoints []eventstore.Checkpoint) error {
	starts := make(map[eventstore.Checkpoint]groupStart, len(checkpoints))
	var between []eventstore.Checkpoint
	for _, at := range checkpoints {
		i := x.pairBefore(at)
		pair := x.pairs[i]
		earlier, isTranslated := x.starts[at]
		switch {
		// The events before this checkpoint can no longer be read in the source, so the group may receive them again.
		case len(x.pairs) == 1 && at.Exclusive():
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

// translateBetween finds the target server's equivalent of a source checkpoint. It takes the nearest checkpoints on
// either side whose equivalents are already known, and rereads only the events between those two. That is enough,
// because the target's first unhandled event lies in the same range.
func (x *translator) translateBetween(ctx context.Context, at eventstore.Checkpoint) (groupStart, error) {
	i := x.pairBefore(at)
	lower, upper := x.pairs[i], x.pairs[i+1]

	// We start reading in the middle, so we cannot tell two deletes of the same stream apart. As a result, a consumer
	// that has handled only the first delete receives both.
	refs := newRefTracker(&x.plan.Select)
	handled := make(map[eventRef]bool) // true for the events up to the checkpoint, false for those after it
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
