package groups

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// buckets is the number of buckets. The hash of a stream selects one.
const buckets = 1024

// pinned sends the events of a stream to the same consumer as long as the consumers do not change.
type pinned struct {
	source    func(e *Event) string
	consumers []*Consumer
	buckets   [buckets]bucket
	assigned  int
}

type bucket struct {
	consumer *Consumer // nil if no consumer has it
	inFlight int
}

func (p *pinned) bucketOf(e *Event) *bucket { return &p.buckets[hash(p.source(e))%buckets] }

// add gives a new consumer its share of the buckets. It gets those with the fewest messages in flight.
func (p *pinned) add(c *Consumer) {
	p.consumers = append(p.consumers, c)
	share := (p.assigned + len(p.consumers) - 1) / len(p.consumers)
	for _, other := range p.consumers {
		if other == c || other.buckets <= share {
			continue
		}
		var theirs []*bucket
		for i := range p.buckets {
			if p.buckets[i].consumer == other {
				theirs = append(theirs, &p.buckets[i])
			}
		}
		slices.SortStableFunc(theirs, func(a, b *bucket) int { return cmp.Compare(a.inFlight, b.inFlight) })
		for _, b := range theirs[:other.buckets-share] {
			p.assign(b, c)
		}
	}
}

func (p *pinned) remove(c *Consumer) {
	p.consumers = slices.DeleteFunc(p.consumers, func(other *Consumer) bool { return other == c })
	for i := range p.buckets {
		if p.buckets[i].consumer == c {
			p.buckets[i] = bucket{}
			p.assigned--
		}
	}
	c.buckets = 0
}

func (p *pinned) assign(b *bucket, c *Consumer) {
	if b.consumer == nil {
		p.assigned++
	} else {
		b.consumer.buckets--
	}
	b.consumer = c
	c.buckets++
}

func (p *pinned) choose(e *Event) *Consumer {
	b := p.bucketOf(e)
	if b.consumer == nil {
		p.assign(b, slices.MinFunc(p.consumers, func(a, b *Consumer) int { return cmp.Compare(a.buckets, b.buckets) }))
	}
	if b.consumer.free() <= 0 {
		return nil
	}
	b.inFlight++
	return b.consumer
}

func (p *pinned) freed(c *Consumer, e *Event) {
	if b := p.bucketOf(e); b.consumer == c {
		b.inFlight--
	}
}

const typeLink = "$>"

// sourceStream returns the stream of the subject. For a link without a target, or one that was not resolved, it is the
// stream that the link names.
func sourceStream(e *Event) string {
	r := e.Subject()
	if r.Type != typeLink {
		return r.Stream
	}
	data := wire.FindText(r.Encoded, 7)
	if i := bytes.IndexByte(data, '@'); i >= 0 {
		data = data[i+1:]
	}
	return string(data)
}

// correlation returns $correlationId in the metadata, or the source stream if there is none.
func correlation(e *Event) string {
	var metadata struct {
		ID *string `json:"$correlationId"`
	}
	if json.Unmarshal(wire.FindText(e.Subject().Encoded, 8), &metadata) == nil && metadata.ID != nil {
		return *metadata.ID
	}
	return sourceStream(e)
}
