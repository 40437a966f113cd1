package groups

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// buckets is the number of hash buckets. Each stream hashes to a bucket, and each bucket has at most one consumer.
const buckets = 1024

// pinned is the strategy that delivers all events with the same key (a stream name or a correlation ID) to the same
// consumer. Keys move to another consumer only when consumers join or leave.
type pinned struct {
	source    func(e *Event) string
	consumers []*Consumer
	buckets   [buckets]bucket
	assigned  int
}

type bucket struct {
	consumer *Consumer // nil while the bucket is unassigned
	inFlight int
}

func (p *pinned) bucketOf(e *Event) *bucket { return &p.buckets[hash(p.source(e))%buckets] }

// add registers a new consumer and rebalances: consumers with more than their fair share of hash buckets hand the
// excess to the newcomer. The buckets with the fewest messages in flight move first.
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

// sourceStream returns the name of the stream that an event originally came from. For a link, that is the stream that
// the link points to, even if the link was not resolved or its target is missing.
func sourceStream(e *Event) string {
	r := e.Subject()
	if r.Type != typeLink {
		return r.Stream
	}

	// Field 7 of the encoded record is the event's data. A link's data has the form NUMBER@STREAM.
	data := wire.FindText(r.Encoded, 7)
	if i := bytes.IndexByte(data, '@'); i >= 0 {
		data = data[i+1:]
	}
	return string(data)
}

// correlation returns the key that decides which consumer gets an event: the $correlationId in its metadata. An event
// without one is keyed by its stream name. For a link, that is the stream that the link points to.
func correlation(e *Event) string {
	var metadata struct {
		ID *string `json:"$correlationId"`
	}
	if json.Unmarshal(wire.FindText(e.Subject().Encoded, 8), &metadata) == nil && metadata.ID != nil {
		return *metadata.ID
	}
	return sourceStream(e)
}
