package listener

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"

	"github.com/goeventstore/eventstore"
)

var (
	// ErrStopped ends the consumers of a fan-out when the context of Run has ended.
	ErrStopped = errors.New("the fan-out was stopped")
	// ErrSlow ends a consumer with OverflowDetach when its buffer is full.
	ErrSlow = errors.New("the consumer was too slow")
	// ErrDetached is returned by Recv after Close.
	ErrDetached = errors.New("the consumer was closed")
)

// Overflow says what happens to an event when the buffer of a consumer is full.
type Overflow int

// What a consumer can do when its buffer is full.
const (
	// OverflowWait stops the fan-out until the consumer has room. No consumer loses events, but all wait for the
	// slowest one. It is the zero value.
	OverflowWait Overflow = iota
	// OverflowDropOldest drops the oldest events in the buffer. Recv then returns a *GapError in their place.
	OverflowDropOldest
	// OverflowDetach ends the consumer. Recv returns the events in the buffer, and then ErrSlow.
	OverflowDetach
)

// Older names of the same constants.
const (
	// Wait is OverflowWait.
	//
	// Deprecated: use OverflowWait.
	Wait = OverflowWait
	// DropOldest is OverflowDropOldest.
	//
	// Deprecated: use OverflowDropOldest.
	DropOldest = OverflowDropOldest
	// Detach is OverflowDetach.
	//
	// Deprecated: use OverflowDetach.
	Detach = OverflowDetach
)

// String returns the name of the constant without its prefix: "Wait".
func (o Overflow) String() string { return [...]string{"Wait", "DropOldest", "Detach"}[o] }

// AttachOptions say which events a consumer gets, and how many it can buffer. The zero value is usable.
type AttachOptions struct {
	// Stream selects the events of one stream. Default: all events. When the fan-out follows $all, only the events in
	// this stream are selected, with links that are stored in it. When it follows a single stream, its links to
	// events of this stream are.
	Stream string
	// OnOverflow says what happens when the buffer is full. Default: OverflowWait.
	OnOverflow Overflow
	// Buffer is the largest number of events in the buffer. Default: 1024.
	Buffer int
	// Bytes is the largest size of their data and metadata together. An event that is larger is buffered alone.
	// Default: 8 MiB.
	Bytes int
}

const (
	defaultConsumerBuffer = 1024
	defaultConsumerBytes  = 8 << 20
)

// GapError is returned by Recv in place of events that a consumer with OverflowDropOldest has lost. The next Recv
// returns the event after them. Reading the stream from From to Until returns the lost events.
type GapError struct {
	Dropped int64                 // lost events
	From    eventstore.Checkpoint // after the last event before the gap, or the start of the consumer
	Until   eventstore.Checkpoint // after the last lost event
}

// Error returns the number of lost events and both checkpoints.
func (e *GapError) Error() string {
	return fmt.Sprintf("lost %s between %q and %q", count(e.Dropped, "event"), e.From, e.Until)
}

// Consumer receives the events of a Fanout through its own buffer. Only one goroutine at a time may call Ready, Recv
// and Events. The other methods are safe for concurrent use.
//
// A consumer ends when Close is called, when the buffer of a consumer with OverflowDetach is full, and when
// Fanout.Run returns. It cannot be attached again. Always call Close: a consumer with OverflowWait that is not read
// stops the delivery to all others.
type Consumer struct {
	fanout     *Fanout
	opts       AttachOptions
	index      int           // in Fanout.consumers[opts.Stream], guarded by Fanout.mu; -1 if not attached
	ofListener bool          // see attach
	wake       chan struct{} // wakes Ready or Recv; has room for one value, so that sending never blocks

	mu           sync.Mutex                 // guards the fields below
	ring         []eventstore.ResolvedEvent // the buffer; grows up to opts.Buffer
	head         int                        // index of the oldest event in ring
	stats        ConsumerStats
	checkpoint   eventstore.Checkpoint // after the last event that Recv has returned
	isStarted    bool                  // the server has confirmed the subscription, and checkpoint is valid
	dropped      int64                 // events lost before the oldest one in ring, not reported yet
	droppedUntil eventstore.Checkpoint // after the last of the lost events; valid if dropped is not 0
	err          error                 // the reason why the consumer has ended; returned after the events in ring
	isWaiting    bool                  // Ready or Recv waits for wake
	blocksRun    bool                  // Run waits until the buffer has room for overflow
	overflow     eventstore.ResolvedEvent
}

// ConsumerStats is what a consumer has received.
type ConsumerStats struct {
	Delivered int64 // events that Recv has returned
	Dropped   int64 // events lost with OverflowDropOldest
	Buffered  int   // events in the buffer
	Bytes     int   // data and metadata of the events in the buffer
}

// Attach adds a consumer. It never waits. The consumer gets all events that arrive from now on. An event that was
// written just before can be among them. If Run has not subscribed yet, the consumer gets the events that are written
// after the subscription is confirmed. If the options are not valid, Recv returns ErrArgument.
func (f *Fanout) Attach(opts AttachOptions) *Consumer { return f.attach(opts, false) }

// attach is Attach. With ofListener, the consumer also ends when the events of the stream may be gone.
func (f *Fanout) attach(opts AttachOptions, ofListener bool) *Consumer {
	if opts.Buffer == 0 {
		opts.Buffer = defaultConsumerBuffer
	}
	if opts.Bytes == 0 {
		opts.Bytes = defaultConsumerBytes
	}
	c := &Consumer{fanout: f, opts: opts, index: -1, wake: make(chan struct{}, 1), checkpoint: eventstore.End, ofListener: ofListener}
	if opts.Buffer < 0 || opts.Bytes < 0 || opts.OnOverflow < OverflowWait || opts.OnOverflow > OverflowDetach {
		c.err = f.wrap(fmt.Errorf("%w: invalid AttachOptions: Buffer %d, Bytes %d, OnOverflow %d",
			eventstore.ErrArgument, opts.Buffer, opts.Bytes, int(opts.OnOverflow)))
		return c
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sub != nil {
		c.startAt(f.point.Checkpoint)
	}
	f.add(c)
	return c
}

// Ready waits until the server has confirmed the subscription. The consumer gets every event that is written after
// Ready has returned nil. Checkpoint then returns where the consumer begins. To also get all earlier events, read the
// stream up to that checkpoint first. Ready returns the error of ctx, or the error that has ended the consumer.
func (c *Consumer) Ready(ctx context.Context) error {
	for {
		c.mu.Lock()
		placed, err := c.isStarted, c.err
		c.isWaiting = !placed
		c.mu.Unlock()
		if placed {
			return nil
		}
		if err == nil {
			err = c.waitForWake(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// Recv returns the next event. It waits for an event until ctx ends. After an error of ctx or a *GapError, Recv can
// be called again. After any other error the consumer has ended, and Recv returns the same error again. Do not change
// the event, because the other consumers have the same one. Use ResolvedEvent.Clone to get a copy that can be
// changed, or kept without the memory that it shares with other events.
func (c *Consumer) Recv(ctx context.Context) (eventstore.ResolvedEvent, error) {
	for {
		if ctx.Err() != nil {
			return eventstore.ResolvedEvent{}, c.fanout.wrap(ctx.Err())
		}
		e, ok, err := c.takeNext()
		if ok || err != nil {
			return e, err
		}
		if err := c.waitForWake(ctx); err != nil {
			return e, err
		}
	}
}

// Events returns the events as a sequence. The last pair has the error that has ended the sequence. After an error of
// ctx or a *GapError, a new sequence continues with the next event.
func (c *Consumer) Events(ctx context.Context) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for {
			e, err := c.Recv(ctx)
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// Checkpoint returns the checkpoint after the last event that Recv has returned, or after the lost events that it has
// reported. Before that, it is where the consumer begins, or End until Ready has returned.
func (c *Consumer) Checkpoint() eventstore.Checkpoint {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.checkpoint
}

// Stats returns the current numbers.
func (c *Consumer) Stats() ConsumerStats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stats
}

// Close ends the consumer and drops the events in its buffer. A Recv that is waiting returns ErrDetached. Close
// always returns nil.
func (c *Consumer) Close() error {
	f := c.fanout
	f.mu.Lock()
	f.remove(c)
	f.mu.Unlock()
	c.end(f.wrap(ErrDetached))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ring, c.head, c.dropped = nil, 0, 0
	c.stats.Buffered, c.stats.Bytes = 0, 0
	return nil
}

func (c *Consumer) waitForWake(ctx context.Context) error {
	select {
	case <-c.wake:
		return nil
	case <-ctx.Done():
		return c.fanout.wrap(ctx.Err())
	}
}

// signal wakes the goroutine that waits for ch. ch has room for one value, which is enough, because the goroutine
// checks everything again.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// wakeUp wakes Ready or Recv. c.mu must be locked.
func (c *Consumer) wakeUp() {
	if c.isWaiting {
		c.isWaiting = false
		signal(c.wake)
	}
}

// begin returns the start of a consumer before its first Recv, and whether it is known and the consumer has ended.
func (c *Consumer) begin() (start eventstore.Checkpoint, isStarted, hasEnded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.checkpoint, c.isStarted, c.err != nil
}

// startAt sets where the consumer begins.
func (c *Consumer) startAt(at eventstore.Checkpoint) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checkpoint, c.isStarted = at, true
	c.wakeUp()
}

// end ends the consumer. Only the first cause counts.
func (c *Consumer) end(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = cause
	}
	c.wakeUp()
	c.unblockRun()
}

// unblockRun lets Run continue if it waits for c. c.mu must be locked.
func (c *Consumer) unblockRun() {
	if c.blocksRun {
		c.blocksRun, c.overflow = false, eventstore.ResolvedEvent{}
		if c.fanout.waiting.Add(-1) == 0 {
			signal(c.fanout.hasRoom)
		}
	}
}

// offer puts e into the buffer. If the buffer is full, it does what OnOverflow says. It returns false if the consumer
// must end.
func (c *Consumer) offer(e *eventstore.ResolvedEvent, size int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.fits(size) {
		switch c.opts.OnOverflow {
		case OverflowWait:
			c.blocksRun, c.overflow = true, *e
			c.fanout.waiting.Add(1)
			return true
		case OverflowDropOldest:
			oldest := c.pop()
			c.dropped++
			c.droppedUntil = oldest.Checkpoint()
			c.stats.Dropped++
		case OverflowDetach:
			return false
		}
	}
	c.push(e, size)
	c.wakeUp()
	return true
}

// fits reports whether the buffer has room. An empty buffer has room for an event of any size, because the event
// could never be delivered otherwise.
func (c *Consumer) fits(size int) bool {
	return c.stats.Buffered == 0 || c.stats.Buffered < c.opts.Buffer && c.stats.Bytes+size <= c.opts.Bytes
}

func (c *Consumer) push(e *eventstore.ResolvedEvent, size int) {
	if c.stats.Buffered == len(c.ring) {
		larger := make([]eventstore.ResolvedEvent, min(max(2*len(c.ring), 16), c.opts.Buffer))
		n := copy(larger, c.ring[c.head:])
		copy(larger[n:], c.ring[:c.head])
		c.ring, c.head = larger, 0
	}
	i := c.head + c.stats.Buffered
	if i >= len(c.ring) {
		i -= len(c.ring)
	}
	c.ring[i] = *e
	c.stats.Buffered++
	c.stats.Bytes += size
}

func (c *Consumer) pop() eventstore.ResolvedEvent {
	e := c.ring[c.head]
	c.ring[c.head] = eventstore.ResolvedEvent{}
	if c.head++; c.head == len(c.ring) {
		c.head = 0
	}
	c.stats.Buffered--
	c.stats.Bytes -= sizeOf(&e)
	return e
}

// takeNext returns what Recv must return next. If there is nothing, ok is false and err is nil.
func (c *Consumer) takeNext() (e eventstore.ResolvedEvent, ok bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.dropped > 0: // the lost events were before the oldest one
		gap := &GapError{Dropped: c.dropped, From: c.checkpoint, Until: c.droppedUntil}
		c.dropped, c.checkpoint = 0, c.droppedUntil
		return e, false, gap
	case c.stats.Buffered > 0:
		e = c.pop()
		c.checkpoint = e.Checkpoint()
		c.stats.Delivered++
		if c.blocksRun {
			if size := sizeOf(&c.overflow); c.fits(size) {
				c.push(&c.overflow, size)
				c.unblockRun()
			}
		}
		return e, true, nil
	case c.err != nil:
		return e, false, c.err
	}
	c.isWaiting = true
	return e, false, nil
}

// sizeOf returns how many bytes of a buffer an event uses.
func sizeOf(e *eventstore.ResolvedEvent) int {
	size := 0
	if e.Event != nil {
		size += len(e.Event.Data) + len(e.Event.Metadata)
	}
	if e.Link != nil {
		size += len(e.Link.Data) + len(e.Link.Metadata)
	}
	return size
}
