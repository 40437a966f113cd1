package transport

import (
	"bytes"
	"strings"
)

// Expected versions that are not event numbers.
const (
	expectNoStream = -1
	expectAny      = -2
)

const (
	// maxBatch is the largest size of the frame of a batch.
	maxBatch = 256 << 10
	// frameOverhead is at least what a frame needs beside its credentials, its stream name and its events.
	frameOverhead = 48
	// eventOverhead is at least what an event in a batch needs beside its type, its data and its metadata.
	eventOverhead = 38
)

// plan describes the next request of a queue: the waiting appends from the first one up to last. It grows with each new
// append, so that the queue looks at each append once.
type plan struct {
	last    *Call
	appends int
	events  int64
	size    int  // of the frame, at most
	ordered bool // an append is async
	closed  bool // no further append can join
}

// grow adds the next waiting append to the plan. It returns false if there is none, or if that one cannot join.
func (p *plan) grow(waiting *appendList) bool {
	first := waiting.head
	c := first
	if p.last != nil {
		c = p.last.place.next
	}
	if c == nil || p.closed {
		return false
	}
	size := int(c.size) + eventOverhead*len(c.Append.Events)
	if c == first {
		size += frameOverhead + len(c.credentials) + len(c.Append.Stream)
		p.closed = !c.mayShare() || size > maxBatch
	} else if p.size+size > maxBatch || !c.mayJoin(first, p.events) {
		p.closed = true
		return false
	}
	p.last = c
	p.appends++
	p.events += int64(len(c.Append.Events))
	p.size += size
	p.ordered = p.ordered || c.async.ctx != nil || c.batch != nil
	return true
}

// isShort reports whether the request has too few events for a guess, see minGuessed.
func (p *plan) isShort() bool {
	return !p.closed && p.events < minGuessed && (p.events < 2 || p.size < largeGuessed)
}

// restIsShort reports whether the waiting appends after the plan would be a short request.
func (p *plan) restIsShort() bool {
	var rest plan
	for c := p.last.place.next; c != nil && rest.isShort(); c = c.place.next {
		rest.events += int64(len(c.Append.Events))
		rest.size += int(c.size)
	}
	return rest.isShort()
}

// mayJoin reports whether an append can be added to a batch that begins with first and has this number of events.
func (c *Call) mayJoin(first *Call, events int64) bool {
	expected := first.Append.Expected
	if first.hasExactVersion() {
		expected += events
	}
	return c.Append.Expected == expected && c.mayShare() && c.attempts == first.attempts &&
		c.Append.RequireLeader == first.Append.RequireLeader && bytes.Equal(c.credentials, first.credentials)
}

// mayShare reports whether an append can be in one request with others. An append with NoStream cannot: a soft-deleted
// stream accepts it and continues its numbers, and the versions of the other appends would not be checked.
func (c *Call) mayShare() bool {
	return !c.place.alone && c.Append.Expected != expectNoStream && !c.outcomeUnknown && c.addsEvents()
}

// addsEvents reports whether the request has events, and its success shows that they follow each other in the stream of
// the queue.
func (c *Call) addsEvents() bool {
	return len(c.Append.Events) > 0 && !c.changesMetadata() && !c.hasOwnIDsWithAny()
}

// hasOwnIDsWithAny reports whether the caller has chosen an event id, and expects Any or StreamExists. The events may
// be stored already. A server recognizes them only if they are the first ones of a request without an exact version.
func (c *Call) hasOwnIDsWithAny() bool {
	return c.OwnIDs && !c.hasExactVersion() && !c.changesMetadata()
}

func (c *Call) hasExactVersion() bool { return c.Append.Expected >= expectNoStream }

func (c *Call) changesMetadata() bool { return strings.HasPrefix(c.Append.Stream, MetadataPrefix) }
