package bridge

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Reader gives a Foreign the steps from which the bridge builds its own replies. It holds the reply until that is sent.
// Most methods are described at the method of request that they call.
type Reader struct{ r *request }

// Meter watches the replies of the node during an attempt.
type Meter interface {
	// Admit is called before the reply to the client and the next one of the node take so many bytes. An error ends the
	// call.
	Admit(bytes int) error
	// Received is called after each wait for data from the node.
	Received()
}

// Attempt calls serve, and then drops all that it has read. The calls of a large attempt have a larger buffer.
func (r Reader) Attempt(ctx context.Context, m Meter, isLarge bool, serve func() error) error {
	q := r.r
	q.meter = m
	q.wide = isLarge
	q.temporary = cursor{ctx: ctx}
	q.cursor = &q.temporary
	err := serve()

	q.returnCursor()
	q.out = nil
	q.event = nil
	q.link = nil
	q.got = rpc.ReadReply{}
	return err
}

// awaitReply buffers the next message of the gRPC call, so that fetching it will not block. The message may arrive in
// pieces. As soon as it is known to exceed the request's memory budget, awaitReply returns an error.
func (r *request) awaitReply(c *call) error {
	for {
		size := rpc.HeadSize
		if b := c.buffer[c.start:]; len(b) >= size {
			size += int(min(binary.BigEndian.Uint32(b[1:]), maxReply))
		}
		if err := r.meter.Admit(len(r.out) + size); err != nil {
			return err
		}

		if c.ready() || c.err != nil || c.ctx.Err() != nil || size >= maxReply {
			return nil //nolint:nilerr // next returns the error
		}
		c.fill(size)
		r.meter.Received()
	}
}

// Command returns the command of the request.
func (r Reader) Command() messages.Command { return r.r.command }

// Got returns the last reply of the node.
func (r Reader) Got() *rpc.ReadReply { return &r.r.got }

// Reject replies to a request that has failed.
func (r Reader) Reject(err error) { r.r.reject(r.r.id, err) }

// FindEvent reads the event that a request for one event names.
func (r Reader) FindEvent(ctx context.Context) (EventReply, error) { return r.r.findEvent(ctx) }

// SendEvent replies to a request for one event.
func (r Reader) SendEvent(ctx context.Context, e EventReply) error { return r.r.sendEvent(ctx, e) }

// DecodeStream decodes a request for a page of a stream.
func (r Reader) DecodeStream(m *messages.StreamRead) error { return r.r.decodeStream(m) }

// StreamPage calls read, and turns its errors into results where TCP has one.
func (r Reader) StreamPage(ctx context.Context, m *messages.StreamRead, read PageReader) (messages.StreamPage, error) {
	return r.r.streamPage(ctx, m, read)
}

// ReadStream makes one call for m, and calls visit for each reply until that returns false.
func (r Reader) ReadStream(ctx context.Context, m *messages.StreamRead, from, count int64, visit func() bool) error {
	flags := readFlags{backward: m.Backward, resolveLinks: m.ResolveLinks}
	_, err := r.r.read(ctx, inStream(m.Stream, from, flags), count, visit)
	return err
}

// ReadLast returns the last number of a stream that can be read.
func (r Reader) ReadLast(ctx context.Context, stream string) (last int64, found bool, err error) {
	found, err = r.r.readLast(ctx, stream)
	return r.r.got.Number, found, err
}

// LastNumber returns the last number of any stream, also of a deleted one.
func (r Reader) LastNumber(ctx context.Context, stream string) (int64, error) {
	return r.r.lastNumber(ctx, stream)
}

// Rules returns what the node obeys of the metadata of a stream.
func (r Reader) Rules(ctx context.Context, stream string) (streammeta.Rules, error) {
	rules, _, err := r.r.readRules(ctx, stream)
	return rules, err
}

// DecodeAll decodes a request for a page of $all. filtered is nil for one without a filter.
func (r Reader) DecodeAll(m *messages.AllRead) (filtered *pb.FilteredReadAllEvents, err error) {
	return r.r.decodeAll(m)
}

// LastOfAll returns the position of the last event in the log, or (-1, -1).
func (r Reader) LastOfAll(ctx context.Context) (Position, error) { return r.r.lastOf(ctx, nil) }

// Whole is a page of $all that consists of several parts.
type Whole interface {
	// Takes is called for each event of a part, and reports whether the reply gets it.
	Takes(e *rpc.Record, at Position) bool
	// HasCapacity reports whether the part goes on.
	HasCapacity() bool
}

// Part says where a part of a page has ended.
type Part struct {
	Next   Position
	Events int32
	IsEnd  bool // there are no further events in its direction
}

// ReadPart adds a part of a page of $all to the reply. filter is the one that the node applies, or nil.
func (r Reader) ReadPart(ctx context.Context, m messages.AllRead, filter *pb.Filter, w Whole) (Part, error) {
	p := allPage{AllRead: m, whole: w}
	if filter != nil {
		r.r.setFilter(&p, filter)
	}
	err := explainPattern(p.filter, r.r.fillAll(ctx, &p))
	return Part{Next: p.next, Events: p.events, IsEnd: p.end}, err
}

// BeginPage begins the reply, without the events that it has had.
func (r Reader) BeginPage() { r.r.beginReply(r.r.pageReply()) }

// AddEvent adds the event in Got to the page of a stream.
func (r Reader) AddEvent() { r.r.out = r.r.appendEvent(r.r.out, 1) }

const lengthSize = 4

// ExceedsFrame reports whether the page is too large for a frame.
func (r Reader) ExceedsFrame() bool { return len(r.r.out)-lengthSize > messages.MaxFrame }

// SendPage sends the page with the fields before and after its events, even if it is too large for a frame.
func (r Reader) SendPage(head, tail []byte) {
	q := r.r
	eventsAt := len(messages.AppendFrameStart(nil, q.pageReply(), q.id, nil))
	q.out = append(slices.Insert(q.out, eventsAt, head...), tail...)
	binary.LittleEndian.PutUint32(q.out, uint32(len(q.out)-lengthSize))
	q.send(q.out)
}

// PushEvent sends the event in Got to a subscription.
func (r Reader) PushEvent() {
	r.r.pushEvent()
	r.r.send(r.r.out)
	r.r.out = r.r.out[:0]
}
