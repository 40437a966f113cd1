package bridge

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
)

// With Config.ExactPages, a page never ends because of its size or its time. A frame begins with its length, so the bridge
// holds the whole page. To bound memory, each read first runs as a small one. If it needs more than smallRead bytes, it drops
// what it has, waits until no other large read runs, and begins again. So small reads never wait for a large one.

const (
	// smallRead is how many bytes a read may hold while others run.
	smallRead = 2 << 20
	// maxReads is how many reads may run or wait before the bridge stops reading frames.
	maxReads = 256
)

// readSlots has a value in each channel for each read of that kind.
type readSlots struct{ all, small, large chan struct{} }

// exactRead is the state of one attempt to serve a read.
type exactRead struct {
	isSmall bool
	silence *time.Timer // ends the attempt when the node has sent nothing for Config.Timeout
}

var errLarge = errors.New("the read exceeds the memory limit for small reads")

// serveExactly serves a read that has a slot in readSlots.all.
func (r *request) serveExactly(serve func(*request, context.Context) error) {
	err := r.attempt(r.reads.small, serve)
	if errors.Is(err, errLarge) {
		err = r.attempt(r.reads.large, serve)
	}
	if err != nil {
		r.refuse(r.id, err)
	}
	<-r.reads.all
}

// attempt holds a slot until the reply is sent, or the attempt has failed.
func (r *request) attempt(slots chan struct{}, serve func(*request, context.Context) error) error {
	if !r.takeSlot(slots) {
		return errNoReply
	}
	defer func() { <-slots }()
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(nil)
	r.exact = &exactRead{isSmall: slots == r.reads.small, silence: time.AfterFunc(r.cfg.Timeout, func() { cancel(errSilent) })}
	defer r.exact.silence.Stop()
	r.temporary, r.cursor = cursor{ctx: ctx}, &r.temporary
	err := serve(r, ctx)
	r.returnCursor()
	r.out, r.event, r.link, r.got = nil, nil, nil, rpc.ReadReply{}
	if errors.Is(err, errNoReply) && errors.Is(context.Cause(ctx), errSilent) {
		return errSilent // the client repeats the read
	}
	return err
}

// awaitReply waits until c.next need not wait. It returns errLarge before it takes the memory for a reply that is too large.
func (r *request) awaitReply(c *call) error {
	for {
		size := rpc.HeadSize
		if b := c.buffer[c.start:]; len(b) >= size {
			size += int(min(binary.BigEndian.Uint32(b[1:]), maxReply))
		}
		switch {
		case r.exact.isSmall && len(r.out)+size > smallRead:
			return errLarge
		case c.ready(), c.err != nil, c.ctx.Err() != nil, size >= maxReply:
			return nil //nolint:nilerr // next returns the error
		}
		c.fill(size)
		r.exact.silence.Reset(r.cfg.Timeout)
	}
}

// lengthSize is the size of the length in front of a frame.
const lengthSize = 4

// exceedsFrame reports whether the page in r.out is too large for a frame.
func (r *request) exceedsFrame() bool { return len(r.out)-lengthSize > messages.MaxFrame }

// The texts of a TCP server, and textExceedsFrame.
const (
	textCountTooBig  = "Read size too big, should be less than 4096 items"
	textExceedsFrame = "The events do not fit a frame of 64 MiB, read fewer of them."
)

// sendPage sends the page in r.out. Like a TCP server, it also sends one that is too large for a frame, and the client then
// closes the connection. Such a page lacks the events beyond the limit, so the caller must give it the result Error.
func (r *request) sendPage(ctx context.Context, stream string) error {
	if r.exceedsFrame() {
		r.warn(ctx, "a page exceeds the frame limit of 64 MiB, so the client must read fewer events", stream)
	}
	binary.LittleEndian.PutUint32(r.out, uint32(len(r.out)-lengthSize))
	r.send(r.out)
	return nil
}

// warn logs a warning about a stream, which is "" for $all.
func (b *Bridge) warn(ctx context.Context, message, stream string, attributes ...slog.Attr) {
	if stream == "" {
		stream = "$all"
	}
	if b.cfg.Logger != nil {
		b.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, message, append(attributes, slog.String("stream", stream))...) //nolint:sloglint // the callers pass constants
	}
}
