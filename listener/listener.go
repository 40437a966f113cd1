package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/subscription"
)

// Handler handles one event. If it returns an error or panics, the event is retried according to [Config.OnFailure]. A
// handler must be idempotent, because a run can end before the checkpoint is saved.
type Handler func(ctx context.Context, e eventstore.ResolvedEvent) error

// Config configures a [Listener]. Only Stream is required.
type Config struct {
	// Name is the name of the checkpoint in the store, so each read model needs its own. Default: Stream. On a store without
	// leases, Run refuses to share that default with another listener that is running in this process.
	Name string
	// Stream is the stream to follow. Use [eventstore.AllStreams] to follow all streams; the package documentation
	// compares the choices.
	Stream string
	// Where filters the events, for example with eventstore.Category("account"). The server applies the filter on
	// $all, and the client on a single stream; see [subscription.Config]. Default: all events.
	Where eventstore.Filter
	// Pick filters events in the client, for conditions that Where cannot express. Events for which it returns false
	// only advance the checkpoint. Pick must not block, and must be safe for concurrent use because WaitFor calls it
	// too. A panic in it ends Run. Default: all events.
	Pick func(eventstore.ResolvedEvent) bool
	// Fanout supplies the live events, so that many listeners in a process can share one subscription. It must have the
	// same Stream and Where, and you must run it. The listener reads stored events itself, and live ones too while the
	// fan-out is not running. By default each listener has its own subscription.
	Fanout *Fanout
	// From is where the listener starts if the store has no checkpoint. End delivers only new events. Default: Start.
	From eventstore.Checkpoint
	// Store holds the checkpoint. It must be nil for NewTx, which takes its store as an argument. Default:
	// [MemoryStore], so that every process starts at From.
	Store Store
	// PageSize is the number of stored events requested per read, from 1 to [eventstore.MaxPageSize]. By default it
	// starts at 500, grows during a fast catch-up, and shrinks if the events are large.
	PageSize int
	// SaveEvery is the number of events handled between checkpoint saves. It is also the maximum number of events in a
	// batch or a transaction. Default: 100, but a listener that is catching up saves at most once per second, unless
	// SaveAfter is shorter, and transactions grow; see [NewTx].
	SaveEvery int
	// SaveAfter is the maximum time between handling an event and saving the checkpoint, although a handler call that
	// is still running can delay the save. With NewBatch it is how long the listener waits for more events.
	// Default: 1 s.
	SaveAfter time.Duration
	// Owner is the display name under which this instance holds its lease. Default: the host name, the process ID and a
	// random suffix.
	Owner string
	// ReclaimLease lets a new listener immediately take over a lease that is held under its own Owner, which avoids
	// waiting for LeaseTTL after a crash. Owner must then be a name that survives a restart and is unique among running
	// instances, such as the name of a pod in a StatefulSet.
	//
	// If the old instance is in fact still running, it can no longer save a checkpoint or commit a NewTx transaction,
	// but its handler may continue until the next save or renewal, for up to a third of LeaseTTL. It then stands by,
	// because a Listener reclaims only the first lease that it acquires.
	ReclaimLease bool
	// LeaseTTL is how long a lease lasts without renewal, after which another instance can take over. It applies only
	// if Store is a [Leaser]. Default: 15 s.
	LeaseTTL time.Duration
	// OnFailure decides what happens when the handler fails. Default: [RetryForever].
	OnFailure Policy
	// Backoff returns the delays between retries of the handler or the store. If it yields backoff.Stop, the retry
	// limit of OnFailure counts as reached, while retries that have no limit continue with the default delays. Default:
	// 100 ms, doubling up to 30 s.
	Backoff func() backoff.BackOff
	// OnCaughtUp is called once all stored events have been handled, and again whenever the listener catches up after
	// falling behind or reconnecting.
	OnCaughtUp func(ctx context.Context)
	// OnNotice is called with the subscription's notices, each after all events before it have been handled.
	OnNotice func(subscription.Notice)
	// Report makes the listener write its state to the stream "listener_report-" followed by Name, so that "eventstore
	// status" and the web UI show it whatever its Store is. Name must then be unique on the server. The active instance
	// reports at most every 2 s, and not while it is idle. A failure to report is only logged. No listener on $all
	// receives reports as events.
	Report bool
	// Logger receives the listener's log messages. Default: the client's logger.
	Logger *slog.Logger
	// CallOptions apply to every request that the listener makes.
	CallOptions []eventstore.CallOption

	// Parallel is the number of events that are handled concurrently, at most 10000. Events with the same Key are
	// handled one at a time and in order, and the checkpoint never passes an unhandled event. Up to 64 times Parallel
	// events are held in memory, and may be redelivered after a crash. Only New supports it. Default: 1.
	Parallel int
	// Partitions divides the events by Key into this many partitions, at most 256. Each has its own checkpoint and lease, and they
	// are handled concurrently. Instances that share a [Leaser] share the partitions evenly. The listener continues at its
	// checkpoint, but afterwards neither the number nor Key may change. See "Partitions" in the package documentation.
	// Default: none.
	Partitions int
	// Key returns the ordering key of an event, for Parallel, Partitions and [RetryThenHold]. It must be safe for concurrent use.
	// If it panics, the listener cannot pass the event. Default: the event's stream, or for a link the stream of its target.
	Key func(eventstore.ResolvedEvent) string

	// OnInit is called when Run starts, before the checkpoint is loaded. With a [Leaser] it is called each time this
	// instance acquires the lease. An error or a panic ends Run, except that OnInit is retried after
	// [ErrStoreUnavailable].
	OnInit func(ctx context.Context) error

	// Filter is the pointer form of Where. At most one of the two may be set.
	//
	// Deprecated: use Where.
	Filter *eventstore.Filter
	// Call holds options that are applied before CallOptions.
	//
	// Deprecated: use CallOptions.
	Call []eventstore.CallOption
}

// Listener calls a handler for the events of one stream and saves its progress. Create one with [New], [NewBatch] or
// [NewTx], and start it with [Listener.Run]. Its methods are safe for concurrent use, and work in every [State].
type Listener struct {
	*settings
	tracker  *tracker
	problems *problems
	pauser   *pauser
	retrier  *retrier
	sinks    *sinks
	follower *follower
	leases   *leaseHolder
	recent   *recent
	failures *failureLog
	heldLog  *heldLog
	waiting  *waiting
	prober   *prober

	// Only with Config.Partitions:
	parts    []*Listener
	crew     atomic.Pointer[crew]
	caughtUp caughtUp

	mu   sync.Mutex         // guards stop
	stop context.CancelFunc // ends the context of Run; nil when Run is not running
}

// New validates cfg and returns a listener that calls h with one event at a time. Call [Listener.Run] to start it.
func New(c *eventstore.Client, cfg Config, h Handler) (*Listener, error) {
	if cfg.Store == nil {
		cfg.Store = MemoryStore()
	}
	if h == nil {
		return nil, cfg.invalid("the handler is nil")
	}
	return makeListener(c, cfg, func(base sinkBase) (sink, error) { return &handlerSink{sinkBase: base, handle: h}, nil })
}

func makeListener(c *eventstore.Client, cfg Config, newSink func(sinkBase) (sink, error)) (*Listener, error) {
	s, err := newSettings(c, cfg)
	if err != nil {
		return nil, err
	}
	l := connect(s, newSink)
	if cfg.Partitions > 0 {
		err = l.addPartitions()
	}
	return l, err
}

// connect connects the parts of a listener.
func connect(s *settings, newSink func(sinkBase) (sink, error)) *Listener {
	l := &Listener{settings: s, recent: &recent{stream: s.cfg.Stream}}
	l.failures = &failureLog{settings: s, stream: s.cfg.failureStream()}
	l.sinks = &sinks{
		cfg: &s.cfg, newSink: newSink, txSize: newTxSize(s), ids: &checkpointIDs{settings: s, unstored: make(map[string]unstoredIDs)},
		noteFailure: func(err error) { l.tracker.noteFailure(handlerFails, err) },
	}
	if s.part != nil {
		l.sinks.use = new(leaseUse)
	}
	l.heldLog = &heldLog{settings: s, ids: l.sinks.ids, records: s.heldRecords()}
	problems := &problems{cfg: &s.cfg}
	l.problems = problems
	first := snapshot{status: Status{Checkpoint: s.cfg.From}, held: noneHeld, changed: make(chan struct{})}
	l.tracker = &tracker{settings: s, problems: problems, now: first}
	l.pauser = &pauser{settings: s, tracker: l.tracker, problems: problems, replaySlot: make(chan struct{}, 1), stored: l.storedCheckpoints}
	l.waiting = &waiting{
		settings: s, progress: l.tracker, ids: l.sinks.ids, recent: l.recent, failures: l.failures, heldLog: l.heldLog,
		isInside: l.pauser.isInside,
	}
	l.tracker.onUpdate = l.waiting.wake
	l.retrier = &retrier{settings: s, tracker: l.tracker, problems: problems, failures: l.failures}
	l.follower = &follower{
		settings: s, tracker: l.tracker, problems: problems, pauser: l.pauser, retrier: l.retrier, sinks: l.sinks, recent: l.recent,
		holder: &holder{retrier: l.retrier, log: l.heldLog, busy: make(chan struct{}, 1)},
	}
	l.leases = &leaseHolder{settings: s, tracker: l.tracker, problems: problems, work: l.follower, use: l.sinks.use}
	l.prober = &prober{finder: finder{settings: s}, tracker: l.tracker, heldLog: l.heldLog, report: l.tracker.report}
	return l
}

// Run handles events until ctx is done or Stop is called, and then saves the checkpoint and returns nil. It returns an
// error if
//
//   - the listener is already running, or another one in this process would share its checkpoint; see [Config.Name],
//   - OnInit fails,
//   - the checkpoint has another number of partitions than [Config.Partitions] ([eventstore.ErrArgument]),
//   - the checkpoint cannot be loaded at the start, or cannot be saved within 5 s at the end,
//   - the checkpoint is past the end of the stream ([*BeyondEndError]),
//   - the events before the checkpoint differ from those that the listener handled ([eventstore.ErrHistoryChanged]),
//   - the handler fails and [Config.OnFailure] allows no more attempts ([*HandlerError]),
//   - the client is closed ([eventstore.ErrClosed]), which in any state also cancels the handler's context,
//   - the subscription ends because the stream was hard-deleted, access was denied, the server rejected the
//     credentials for 10 minutes, or the index was missing for 20 seconds.
//
// Run retries all other server and store errors with backoff, and reports them in [Status.LastError]. It logs a warning
// when such a problem begins, and reminders at intervals that grow from a minute to an hour.
//
// If the store is a [Leaser], Run first waits indefinitely for the lease, and does so again whenever it loses it.
// Status and the log show who holds the lease. Store errors then also go to Status.LastError, and Run returns only
// those that a retry cannot fix, such as denied access.
func (l *Listener) Run(ctx context.Context) (err error) {
	ctx, err = l.begin(ctx)
	if err != nil {
		return err
	}
	endReports := startReports(ctx, l)
	defer func() { // also after a panic
		endReports(err)
		if err != nil {
			err = fmt.Errorf("listener %q: %w", l.cfg.Name, err)
		}
		logEnd(l.cfg.Logger, err)
		l.end(err)
	}()
	return whileOpen(ctx, l.client, func(ctx context.Context) error {
		release, err := l.claimName()
		if err != nil {
			return err
		}
		defer release()
		if l.parts != nil {
			return l.runPartitions(ctx)
		}
		return l.follow(ctx)
	})
}

// follow handles events until ctx ends, and under a lease if the store has leases.
func (l *Listener) follow(ctx context.Context) error {
	leaser, hasLeases := l.cfg.Store.(Leaser)
	if hasLeases {
		return l.leases.run(ctx, leaser)
	}
	return l.follower.followWithRestarts(ctx, l.cfg.Store)
}

// lastSave is how long the save at the end of a run may take. A transaction that has begun when the run ends has the
// same time.
const lastSave = 5 * time.Second

// unlessEnded returns nil if err was caused by the end of ctx, which ends Run without an error. This includes a
// connection that was lost at that moment. err can come from another context than ctx, for example when a pause has
// cancelled one before the deadline of the other.
func unlessEnded(ctx context.Context, err error) error {
	if err == nil || ctx.Err() == nil {
		return err
	}
	for _, end := range []error{context.Canceled, context.DeadlineExceeded, eventstore.ErrConnectionLost} {
		if errors.Is(err, end) {
			return nil
		}
	}
	return err
}

func (l *Listener) begin(ctx context.Context) (context.Context, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stop != nil {
		return nil, fmt.Errorf("listener %q: already running", l.cfg.Name)
	}
	l.tracker.begin()
	for _, part := range l.parts {
		part.tracker.begin()
		part.tracker.noteWaiting()
	}
	ctx, l.stop = context.WithCancel(context.WithValue(l.pauser.markInside(ctx), describedKey{l.cfg.Name}, l.tracker))
	return ctx, nil
}

func (l *Listener) end(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stop()
	l.stop = nil
	for _, part := range l.parts {
		part.tracker.end(err)
	}
	l.tracker.end(err)
}

// Stop tells Run to save the checkpoint and return, but does not wait for it. The handler may call Stop, and its event
// still counts as handled if it returns nil. Stop has no effect if the listener is not running.
func (l *Listener) Stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stop != nil {
		l.stop()
	}
}
