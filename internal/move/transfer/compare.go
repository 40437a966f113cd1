package transfer

import (
	"context"
	"encoding/binary"
	"hash/maphash"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// compare finds the streams of the round whose events in the sink are not the first events of the source.
func (p *plan) compare(ctx context.Context) error {
	var lacks, skips bool // the sink lacks an event, and has a later one
	if slices.ContainsFunc(p.round, func(s *stream) bool { return s.to.last > s.agreed }) {
		step := p.begin("comparing")
		for _, s := range p.round {
			step.Total.Add(max(s.from.last+1-s.start, 0))
		}
		err := p.From.events(ctx, p, func(s *stream, e *eventstore.Event) error {
			if e == nil {
				return nil
			}
			step.Events.Add(1)
			if s.compares(e.Number) {
				if step.Done.Add(1); e.Number <= s.to.last {
					s.want, skips = s.want+p.hash(e), skips || lacks
					p.follow(&p.inSource, s, e.Number)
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
	for _, s := range p.round {
		if s.from.last >= 0 && s.from.lastID != uuid.Nil { // a file has this id also if it does not have the event
			s.compareLast(s.from.last, s.from.lastID)
		}
		p.check(s)
		s.deletes = p.deletes(s)
	}
	return p.checkOrder(ctx, skips, nil)
}

// compareLast compares an event of the source with the last one of the sink, if they have the same number. So a stream
// is recognized also by an event that is deleted.
func (s *stream) compareLast(number int64, id uuid.UUID) {
	if number != s.to.last || number == s.to.filler || s.to.lastID == uuid.Nil {
		return
	}
	if s.same = id == s.to.lastID; !s.same {
		s.fail(differs)
	}
}

// found records an event of the sink.
func (p *plan) found(s *stream, e *eventstore.Event, isMetadata bool) {
	if !isMetadata && e.Number <= s.to.last && !isTombstone(e) { // a cluster has cut the append, and has got it again
		return
	}
	if !isMetadata && s.compares(e.Number) {
		if p.InUse && s.to.last < 0 { // programs may have removed the events before it
			s.start = e.Number
		}
		s.got += p.hash(e)
		p.follow(&p.inSink, s, e.Number)
	} else if !isMetadata && p.InUse && s.to.last < 0 && e.Number > s.from.last {
		s.start = s.from.last + 1
	}
	s.to.apply(e, isMetadata)
}

// hash returns a hash of everything that a copy keeps of an event.
func (p *plan) hash(e *eventstore.Event) uint64 {
	var h maphash.Hash
	h.SetSeed(p.seed)
	var buffer [48]byte
	head := append(buffer[:0], e.ID[:]...)
	for _, n := range []int64{e.Number, int64(len(e.Type)), int64(len(e.Data))} {
		head = binary.AppendVarint(head, n)
	}
	if head = append(head, 0); e.JSON {
		head[len(head)-1] = 1
	}
	_, _ = h.Write(head)
	_, _ = h.WriteString(e.Type)
	_, _ = h.Write(e.Data)
	_, _ = h.Write(e.Metadata)
	return h.Sum64()
}
