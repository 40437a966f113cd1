package streamcopy

import (
	"context"
	"encoding/binary"
	"hash/maphash"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// compare checks that the events that the target already has in each stream are a prefix of the source's events.
// On a mismatch, it marks the stream as failed instead of returning an error.
func (p *Plan) compare(ctx context.Context) error {
	// lacks is set once we see an event that is missing on the target. skips is set if the target has a later one.
	var lacks, skips bool
	if slices.ContainsFunc(p.Round, func(s *Stream) bool { return s.To.Last > s.verifiedUpTo }) {
		step := p.Progress.Begin("comparing")
		for _, s := range p.Round {
			step.Total.Add(max(s.From.Last+1-s.start, 0))
		}

		err := p.From.Events(ctx, p, func(s *Stream, e *eventstore.Event) error {
			if e == nil {
				return nil
			}
			step.Events.Add(1)
			if s.compares(e.Number) {
				step.Done.Add(1)
				if e.Number <= s.To.Last {
					s.want += p.Hash(e)
					skips = skips || lacks
					p.hashOrder(&p.inSource, s, e.Number)
				} else {
					lacks = true
				}
			}
			s.compareLast(e.Number, e.ID)
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, s := range p.Round {
		// Also compare the ID of the source's last event, which the scan above may have missed if that event was
		// deleted. A match shows that the target's events came from this source.
		if s.From.Last >= 0 && s.From.LastID != uuid.Nil {
			s.compareLast(s.From.Last, s.From.LastID)
		}
		p.check(s)
		s.deletes = p.deletes(s)
	}
	return p.checkOrder(ctx, skips, nil)
}

// compareLast compares an event from the source with the last event that the target has in the same stream.
func (s *Stream) compareLast(number int64, id uuid.UUID) {
	if number != s.To.Last || number == s.To.filler || s.To.LastID == uuid.Nil {
		return
	}
	// A copy keeps each event's number and ID. The same number with another ID means that somebody else wrote it.
	s.sameLastID = id == s.To.LastID
	if !s.sameLastID {
		s.fail(eventDiffers)
	}
}

// recordSinkEvent updates the state of a stream with an event that was read from the sink.
func (p *Plan) recordSinkEvent(s *Stream, e *eventstore.Event, isMetadata bool) {
	// Skip duplicates. The log has an event twice if a cluster stored only part of an append and the client retried.
	if !isMetadata && e.Number <= s.To.Last && !IsTombstone(e) {
		return
	}

	if !isMetadata && s.compares(e.Number) {
		// Start comparing at the target's oldest event, because applications there may have deleted earlier ones.
		if p.InUse && s.To.Last < 0 {
			s.start = e.Number
		}
		s.Got += p.Hash(e)
		p.hashOrder(&p.inSink, s, e.Number)
	} else if !isMetadata && p.InUse && s.To.Last < 0 && e.Number > s.From.Last {
		s.start = s.From.Last + 1
	}
	s.To.Apply(e, isMetadata)
}

// Hash returns a hash of everything that a copy keeps of an event.
func (p *Plan) Hash(e *eventstore.Event) uint64 {
	var h maphash.Hash
	h.SetSeed(p.seed)
	var buffer [48]byte
	head := append(buffer[:0], e.ID[:]...)
	for _, n := range []int64{e.Number, int64(len(e.Type)), int64(len(e.Data))} {
		head = binary.AppendVarint(head, n)
	}
	head = append(head, 0)
	if e.JSON {
		head[len(head)-1] = 1
	}

	_, _ = h.Write(head)
	_, _ = h.WriteString(e.Type)
	_, _ = h.Write(e.Data)
	_, _ = h.Write(e.Metadata)
	return h.Sum64()
}
