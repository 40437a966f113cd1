package streamcopy

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
)

// The target's events must be a prefix of the source's, in the same order across all streams. To check that cheaply, we
// compare a hash of each side's order, both before and after writing.

// ErrOrder means that the sink has events in a different order than the source.
var ErrOrder = errors.New("the order of $all differs")

const noteOrder = "the target has some events in a different order than the source"

// sequences holds a hash of the order of events for the source and for the sink, since the last comparison.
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

// outOfOrder records that the sink has an event in the wrong order. It returns an error if the run must stop.
func (p *Plan) outOfOrder(s *Stream, what string) error {
	if p.AcceptOrder || p.InUse {
		p.Note(noteOrder, s.Name)
		return nil
	}
	p.reject(fmt.Errorf("%w: %s; copy to an empty target, or continue with --accept order", ErrOrder, what))
	return ErrIncomplete
}

// checkOrder verifies that the events last read from the target are in the same order as in the source.
func (p *Plan) checkOrder(ctx context.Context, suspect bool, had []int64) error {
	// Rereading both sides is slow. Do it only if the hashes of their order differ, or if the caller suspects a fault.
	suspect = suspect || p.inSource != p.inSink
	p.sequences = sequences{}
	if !suspect || !p.checksOrder() {
		return nil
	}

	// counts picks the events whose order we compare. It leaves out those that can no longer be read in the source.
	counts := func(s *Stream, number int64) bool {
		// After copying, we check only the events that we have just added. In that case, the had slice gives the number
		// at which each stream ended before the copy.
		return s != nil && s.Err == nil && s.compares(number) && (had == nil || number > had[s.index])
	}
	t := p.toServer
	var failed error
	next, stop := iter.Pull2(func(yield func(*Stream, int64) bool) {
		seen := make([]int64, len(p.Round)) // for each stream, the number after the last event seen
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
		// A nil event stands for a delete. A stream can be deleted or have its metadata changed many times, but we
		// copy only the last change. So the two logs can be expected to agree only on ordinary events.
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
