package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/subscription"
)

// FanoutConfig says which stream a fan-out follows. The zero value of each field but Stream is usable.
type FanoutConfig struct {
	// Stream is the stream to follow. It must not be empty. eventstore.AllStreams follows all streams, which needs
	// the right to read $all.
	Stream string
	// Where picks events of $all on the server: Where: eventstore.StreamPrefix("account-"). See subscription.Config.
	// Default: all events.
	Where eventstore.Filter
	// OnNotice is called with the notices of the subscription, between two events. It must not wait for a consumer,
	// because no event is delivered until it returns.
	OnNotice func(subscription.Notice)
	// CallOptions are used for each request of the fan-out.
	CallOptions []eventstore.CallOption

	// Filter is a pointer to what Where takes by value. Only one of the two may be set.
	//
	// Deprecated: use Where.
	Filter *eventstore.Filter
	// Call has options that are applied before CallOptions.
	//
	// Deprecated: use CallOptions.
	Call []eventstore.CallOption
}

// Fanout delivers the events of one subscription to many consumers in the process. Each new event goes to every
// consumer that is attached when the event arrives. Run starts it, and Attach adds a consumer:
//
//	fan, err := listener.NewFanout(client, listener.FanoutConfig{Stream: "prices"})
//	go fan.Run(ctx)
//	consumer := fan.Attach(listener.AttachOptions{})
//	defer consumer.Close()
//	for e, err := range consumer.Events(ctx) { ... }
//
// What is promised:
//
//   - A consumer gets every event after its start, once and in order, also over lost connections. The start is known
//     when the server has confirmed the subscription, and Consumer.Ready waits for that.
//   - No event is lost without a notice. Each consumer has its own buffer, and AttachOptions.OnOverflow says what
//     happens when the buffer is full: the fan-out waits, or the consumer gets a *GapError in place of the lost
//     events, or the consumer ends with ErrSlow.
//   - When Run returns, each consumer gets the events in its buffer, and then the reason as an error.
//
// There is no checkpoint. After a crash or a restart, a consumer begins with the events that are written from then
// on. To continue where it was, save Consumer.Checkpoint. After the restart, attach a consumer and call Ready. Read
// the stream from the saved checkpoint to the Checkpoint of the new consumer, and then call Recv. A read of a secondary
// index can end before that checkpoint, so for an index use a Listener with Config.Fanout instead.
//
// Run has these states:
//
//	idle         Run is not running. Consumers that are attached now wait for the next run
//	subscribing  the server has not confirmed the subscription yet
//	following    each event is put into the buffers of all consumers
//	blocked      a consumer with OverflowWait has no room for the current event. The next event has to wait
//
//	idle        -> subscribing  Run
//	subscribing -> following    the server has confirmed the subscription, and sends new events
//	following   -> blocked      the buffer of a consumer is full
//	blocked     -> following    all consumers have the event
//	any         -> idle         ctx or the subscription has ended. All consumers end
//
// A lost connection does not change the state. While the fan-out is blocked, the subscription keeps a limited number
// of events in memory. It reads the others from the stream later.
//
// The methods are safe for concurrent use. Consumers and OnNotice may call them.
type Fanout struct {
	client  *eventstore.Client
	cfg     FanoutConfig
	hasRoom chan struct{} // wakes Run when waiting is 0; has room for one value, so that sending never blocks
	waiting atomic.Int64  // consumers whose buffer has no room for the current event

	// Only the goroutine of Run uses these fields:
	connection int64       // of the client, when noteConnection was last called
	blocked    *time.Timer // fires when the fan-out has waited for consumers for long; nil before it has waited
	reminder   throttle.Reminder
	failures   throttle.Reminder // of Run

	mu        sync.Mutex                 // guards the fields below; is locked before Consumer.mu
	running   bool                       // Run is running
	sub       *subscription.Subscription // nil until the server has confirmed the subscription
	point     history.Point              // after the last delivered event; valid if sub is not nil
	consumers map[string][]*Consumer     // by AttachOptions.Stream
	attached  int
	events    int64
}

// FanoutStats is the state of a fan-out and what it has delivered.
type FanoutStats struct {
	Following    bool               // the server has confirmed the subscription
	Consumers    int                // attached consumers
	Waiting      int                // consumers with a full buffer that the fan-out waits for
	Events       int64              // events of all runs, each counted once, with or without a consumer
	Subscription subscription.Stats // of the current run
}

// NewFanout makes a fan-out and checks the configuration. Run starts it.
func NewFanout(c *eventstore.Client, cfg FanoutConfig) (*Fanout, error) {
	f := &Fanout{client: c, cfg: cfg, hasRoom: make(chan struct{}, 1), consumers: map[string][]*Consumer{}}
	switch {
	case c == nil:
		return nil, f.wrap(fmt.Errorf("%w: the client is nil", eventstore.ErrArgument))
	case cfg.Stream == "":
		return nil, f.wrap(fmt.Errorf("%w: Stream is empty", eventstore.ErrArgument))
	}
	filter, err := filters.FromConfig(cfg.Stream, cfg.Where, cfg.Filter)
	if err != nil {
		return nil, f.wrap(err)
	}
	if filter != nil {
		f.cfg.Where = *filter
	}
	f.cfg.CallOptions = slices.Concat(cfg.Call, cfg.CallOptions)
	return f, nil
}

// Run subscribes and delivers new events until ctx ends, and then returns nil. It returns an error when the
// subscription ends, because the stream was hard-deleted, access was denied, the client was closed, the server has
// rejected the credentials for 10 minutes, or its position in $all is invalid after a restore. In both cases all consumers end. They get the events in their buffers, and
// then ErrStopped or the error of Run. Run can be called again, and then needs new consumers.
//
// Events that arrive while no consumer is attached are dropped. Consumer.Ready waits until the server has confirmed
// the subscription.
func (f *Fanout) Run(ctx context.Context) error {
	if err := f.begin(); err != nil {
		return f.wrap(err)
	}
	cause := f.wrap(ErrStopped)
	defer func() { f.end(cause) }() // also if OnNotice panics
	if err := unlessEnded(ctx, whileOpen(ctx, f.client, f.run)); err != nil {
		cause = f.wrap(err)
		if due, _ := f.failures.Due(); due { // a program may call Run again at once
			logEnd(f.client.Logger(), cause)
		}
		f.failures.Over()
		return cause
	}
	return nil
}

func (f *Fanout) begin() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.running {
		return errors.New("already running")
	}
	f.running = true
	return nil
}

func (f *Fanout) end(cause error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running, f.sub, f.attached = false, nil, 0
	for _, list := range f.consumers {
		for _, c := range list {
			c.index = -1
			c.end(cause)
		}
	}
	clear(f.consumers)
}

// run subscribes at the end of the stream. It subscribes again after the last event when a subscription ends with an
// error that can end by itself.
func (f *Fanout) run(ctx context.Context) error {
	trail, waits := &history.Trail{Point: history.Point{Checkpoint: eventstore.End}}, defaultBackoff()
	f.connection = f.client.Transport().Connection()
	var reminder throttle.Reminder
	for {
		err := f.follow(ctx, trail)
		if !mayPass(err) || trail.Checkpoint.IsEnd() || ctx.Err() != nil {
			return err
		}
		if due, since := reminder.Due(); due {
			f.client.Logger().WarnContext(ctx, "a fan-out has lost its subscription and subscribes again",
				slog.String("stream", f.cfg.Stream), slog.Time("since", since), slog.Any("err", err))
		}
		if pause.For(ctx, waits.NextBackOff()) != nil {
			return err
		}
	}
}

// follow delivers the events of one subscription, which continues the trail.
func (f *Fanout) follow(ctx context.Context, trail *history.Trail) error {
	isFirst := trail.Checkpoint.IsEnd()
	sub, err := openOwn(ctx, f.client, trail, subscription.Config{
		Stream: f.cfg.Stream, Where: f.cfg.Where, CallOptions: f.cfg.CallOptions,
		OnNotice: func(n subscription.Notice) {
			if n.Kind == subscription.NoticeBeyond {
				f.endListeners(n.Err)
			}
			f.noteConnection()
			if f.cfg.OnNotice != nil {
				f.cfg.OnNotice(n)
			}
		},
	})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	f.useSubscription(sub.Subscription, isFirst)
	for {
		if err := f.deliverFor(ctx, sub.Subscription, saveOthersAfter); err != nil {
			return err
		}
		f.advance(sub.Point(ctx))
	}
}

// noteConnection makes the listeners check their histories after a new connection, before they get anything from it. The
// check of the fan-out is not enough, because a listener may have read later events than the fan-out has seen.
func (f *Fanout) noteConnection() {
	if connection := f.client.Transport().Connection(); connection != f.connection {
		f.connection = connection
		f.endListeners(eventstore.ErrConnectionLost)
	}
}

// deliverFor delivers events. It returns nil when d is over and no event is being delivered.
func (f *Fanout) deliverFor(ctx context.Context, sub *subscription.Subscription, d time.Duration) error {
	wait, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	for {
		e, err := sub.Recv(wait)
		if err == nil {
			f.noteConnection()
			err = f.deliver(ctx, &e)
		} else if wait.Err() != nil && ctx.Err() == nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// advance moves the checkpoint over events that the filter does not pick.
func (f *Fanout) advance(to history.Point) {
	f.noteConnection()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.point = to
}

// pointOf returns the point of the fan-out if the consumer has returned all events before it, and otherwise last.
func (f *Fanout) pointOf(c *Consumer, last history.Point) history.Point {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.index >= 0 && c.Stats().Buffered == 0 && !f.point.Mark.IsZero() && ordering.After(f.point.Checkpoint, last.Checkpoint) {
		return f.point
	}
	return last
}

// endListeners ends the consumers of listeners, because the events of the stream may be gone. They find out what to do.
func (f *Fanout) endListeners(cause error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, list := range f.consumers {
		for _, c := range slices.Backward(list) {
			if c.ofListener {
				f.remove(c)
				c.end(f.wrap(cause))
			}
		}
	}
}

// useSubscription is called when the server has confirmed a subscription. The first one sets the start of the consumers
// that are already attached.
func (f *Fanout) useSubscription(sub *subscription.Subscription, isFirst bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sub = sub; !isFirst {
		return
	}
	f.point = history.Point{Checkpoint: sub.Checkpoint()}
	for _, list := range f.consumers {
		for _, c := range list {
			c.startAt(f.point.Checkpoint)
		}
	}
}

// deliver puts e into the buffers that have room, and then waits for the other consumers. It waits without the lock,
// so that consumers can be attached and closed meanwhile. New consumers begin after e. All consumers share the event,
// so that it costs no allocation. A consumer with OverflowWait and without room keeps the event in its field
// overflow, and its own Recv moves it into the buffer.
func (f *Fanout) deliver(ctx context.Context, e *eventstore.ResolvedEvent) error {
	size := sizeOf(e)
	f.mu.Lock()
	f.point = history.After(e)
	f.events++
	f.offer(f.consumers[""], e, size)
	f.offer(f.consumersOf(e), e, size)
	f.mu.Unlock()
	if f.waiting.Load() == 0 {
		return nil
	}
	return f.waitForRoom(ctx)
}

// waitForRoom waits until all consumers have room, and logs when that takes long.
func (f *Fanout) waitForRoom(ctx context.Context) error {
	if f.blocked == nil {
		f.blocked = time.NewTimer(hangTime)
	}
	f.blocked.Reset(hangTime)
	defer f.blocked.Stop()
	for f.waiting.Load() > 0 {
		select {
		case <-f.hasRoom:
		case <-f.blocked.C:
			if due, since := f.reminder.Due(); due {
				f.client.Logger().WarnContext(ctx, "a fan-out waits for a consumer that takes no events",
					slog.String("stream", f.cfg.Stream), slog.Int64("consumers", f.waiting.Load()), slog.Time("since", since))
			}
			f.blocked.Reset(hangTime)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	f.reminder.Over()
	return nil
}

// consumersOf returns the consumers that want only the stream of e. f.mu must be locked.
func (f *Fanout) consumersOf(e *eventstore.ResolvedEvent) []*Consumer {
	stream := streamOf(*e)
	if e.All {
		stream = e.Original().Stream
	}
	if stream == "" { // a link without a valid target; only consumers of all streams get it
		return nil
	}
	return f.consumers[stream]
}

// offer offers e to each consumer in list. It goes backwards, because remove replaces a consumer with the last one.
// f.mu must be locked.
func (f *Fanout) offer(list []*Consumer, e *eventstore.ResolvedEvent, size int) {
	for _, c := range slices.Backward(list) {
		if !c.offer(e, size) {
			f.remove(c)
			c.end(f.wrap(ErrSlow))
		}
	}
}

// Stats returns the current state.
func (f *Fanout) Stats() FanoutStats {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := FanoutStats{Following: f.sub != nil, Consumers: f.attached, Waiting: int(f.waiting.Load()), Events: f.events}
	if f.sub != nil {
		s.Subscription = f.sub.Stats()
	}
	return s
}

// add adds c to the consumers of its stream. f.mu must be locked, also for remove.
func (f *Fanout) add(c *Consumer) {
	list := f.consumers[c.opts.Stream]
	c.index = len(list)
	f.consumers[c.opts.Stream] = append(list, c)
	f.attached++
}

func (f *Fanout) remove(c *Consumer) {
	if c.index < 0 {
		return
	}
	list := f.consumers[c.opts.Stream]
	last := list[len(list)-1]
	list[c.index], last.index = last, c.index
	list[len(list)-1] = nil
	if f.consumers[c.opts.Stream] = list[:len(list)-1]; len(list) == 1 {
		delete(f.consumers, c.opts.Stream)
	}
	c.index = -1
	f.attached--
}

func (f *Fanout) wrap(err error) error { return fmt.Errorf("fan-out of %q: %w", f.cfg.Stream, err) }
