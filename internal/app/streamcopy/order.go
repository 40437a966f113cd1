package streamcopy

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
)

// This file checks that a copy preserves the global order of events, across all streams. The target's events must be a
// prefix of the source's. The order of metadata changes is ignored, because only a stream's latest one is copied.

// ErrOrder means that the sink has events in a different order than the source.
var ErrOrder = errors.New("the order of $all differs")

const noteOrder = "the target has some events in a different order than the source"

// sequences is a cheap way to tell whether the source and the target have their events in the same order. Each field is
// a running hash over one side's events since the last check.
type sequences struct{ inSource, inSink uint64 }

// hashOrder adds an event's stream and number to a running hash that depends on the order of the events.
func (p *Plan) hashOrder(hash *uint64, s *Stream, number int64) {
	if p.checksOrder() {
		const odd = 0x9e3779b97f4a7c15
		for _, n := range [...]int64{int64(s.index), number} {
			*hash = (*hash + uint64(n) + 1) * odd // #nosec G115 -- it is only hashed
			*hash ^= *hash >> 32
		}
	}
}

func (p *Plan) checksOrder() bool {
	return p.toServer != nil && !p.Unordered && !p.cannotReadLog
}

func eventName(s *Stream, number int64) string {
	return fmt.Sprintf("%q", fmt.Sprint(number, "@", s.Name))
}

// outOfOrder records that the target's event order differs from the source's. It returns an error if we must stop.
func (p *Plan) outOfOrder(s *Stream, what string) error {
	if p.AcceptOrder || p.InUse {
		p.Note(noteOrder, s.Name)
		return nil
	}
	p.reject(fmt.Errorf("%w: %s; copy to an empty target, or continue with --accept order", ErrOrder, what))
	return ErrIncomplete
}

// checkOrder verifies that the target has its events in the same order as the source.
func (p *Plan) checkOrder(ctx context.Context, suspect bool, had []int64) error {
	// Comparing event by event is slow. Do it only if the caller suspects a problem, or the hashes of the two servers'
	// event sequences differ.
	suspect = suspect || p.inSource != p.inSink
	p.sequences = sequences{}
	if !suspect || !p.checksOrder() {
		return nil
	}

	// counts reports whether an event takes part in the comparison. Events deleted in the source do not.
	counts := func(s *Stream, number int64) bool {
		// If the caller passed had, skip the events that the target already had before we began to write.
		return s != nil && s.Err == nil && s.compares(number) && (had == nil || number > had[s.index])
	}
	t := p.toServer
	var failed error
	next, stop := iter.Pull2(func(yield func(*Stream, int64) bool) {
		seen := make([]int64, len(p.Round)) // is each stream's next expected event number, used to skip duplicates
		failed = t.scan(ctx, t.part, &p.Select, p.Progress.Begin("comparing the order"), func(r *eventstore.ResolvedEvent) error {
			if s, number := p.ByName[r.Event.Stream], r.Event.Number; counts(s, number) && number >= seen[s.index] {
				seen[s.index] = number + 1
				if !yield(s, number) {
					return errStopReading
				}
			}
			return nil
		})
	})
	defer stop()

	err := p.From.Events(ctx, p, func(s *Stream, e *eventstore.Event) error {
		// Skip stream deletions, which arrive as a nil event. We copy only a stream's last deletion, so the two logs
		// need not have the same ones.
		if e == nil || !counts(s, e.Number) {
			return nil
		}
		other, number, ok := next()
		switch {
		case !ok:
		case other == s && number == e.Number:
			return nil
		case e.Number > s.To.Last:
			_ = p.outOfOrder(other, fmt.Sprintf("the target has %s but is missing %s, "+
				"which comes before it", eventName(other, number), eventName(s, e.Number)))
		default:
			_ = p.outOfOrder(other, fmt.Sprintf("the target has %s before %s", eventName(other, number), eventName(s, e.Number)))
		}
		return errStopReading
	})
	if errors.Is(err, errStopReading) {
		err = nil
	}
	err = errors.Join(err, failed)
	if err != nil {
		return fmt.Errorf("compare the order: %w", err)
	}
	return nil
}
