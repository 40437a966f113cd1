package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/resubscribe"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/subscription"
)

// Handler handles one event. When it returns an error or panics, it is called again with the same event, as
// Config.OnFailure says. It must accept an event that it has handled before, because a run can end before the
// checkpoint is saved.
type Handler func(ctx context.Context, e eventstore.ResolvedEvent) error

// Config says which stream a listener follows, and where it keeps the checkpoint. The zero value of each field but
// Stream is usable.
type Config struct {
	// Name is the name of the checkpoint in the store. Default: Stream.
	Name string
	// Stream is the stream to follow. It must not be empty. eventstore.AllStreams follows all streams; see the
	// package comment.
	Stream string
	// Where picks events of $all on the server: Where: eventstore.StreamPrefix("account-"). In a single stream the
	// client drops the events that are not picked. See subscription.Config. Default: all events.
	Where eventstore.Filter
	// Pick picks events in the client, where Where cannot say which ones. The handler does not get the others. They only
	// move the checkpoint. Pick must not wait, and a panic ends Run. WaitFor calls it too, on another goroutine. Default: all
	// events.
	Pick func(eventstore.ResolvedEvent) bool
	// Fanout delivers the new events, so that many listeners in a process need only one subscription. It must run, and
	// follow the same Stream with the same Where. The listener reads stored events itself, and new ones too while the
	// fan-out does not run. Default: each listener has a subscription of its own.
	Fanout *Fanout
	// From is where the first run begins, when the store has no checkpoint. End delivers only new events. Default:
	// Start.
	From eventstore.Checkpoint
	// Store keeps the checkpoint. Default: memory, so that every process begins at From. NewTx has its own store, and
	// Store must then be nil.
	Store Store
	// PageSize is how many stored events one read requests, 1 to eventstore.MaxPageSize. Default: 500, more while the
	// listener catches up quickly, and fewer if the events are large.
	PageSize int
	// SaveEvery is how many events are handled between two saves of the checkpoint. With NewTx and NewBatch it is the
	// largest number of events in a transaction or batch. Default: 100. While the listener catches up, the default also
	// leaves a second between two saves, unless SaveAfter is shorter or the listener is one of NewTx.
	SaveEvery int
	// SaveAfter is the longest time between handling an event and saving the checkpoint. With NewTx and NewBatch it
	// is how long they wait for more events. A handler that has not returned can delay the save. Default: 1 s.
	SaveAfter time.Duration
	// Owner is the name of this instance that a store with leases shows to people. Default: host, process and a
	// random part.
	Owner string
	// ReclaimLease avoids the wait for LeaseTTL after a crash: a new listener takes over at once a lease that is held
	// under its own Owner. Owner must then be set to a name that stays the same after a restart, and that no other
	// running instance has, such as the name of a pod in a StatefulSet.
	//
	// If the old instance is in fact running, it cannot save a checkpoint or commit a transaction of NewTx any more.
	// But its handler can go on until its next save or renewal, for up to a third of LeaseTTL. It then waits like any
	// other instance, because a Listener reclaims only the first lease that it acquires. Default: false.
	ReclaimLease bool
	// LeaseTTL is how long other instances wait, in a store with leases, before they replace one that does not renew
	// its lease. Default: 15 s.
	LeaseTTL time.Duration
	// OnFailure says what to do when the handler fails. Default: RetryForever.
	OnFailure Policy
	// Backoff returns the waits between the calls of a handler that fails, and between two attempts to use the store.
	// When it returns backoff.Stop, the last attempt of OnFailure is over. Work that has no last attempt goes on with
	// the waits of the default. Default: 100 ms, doubling up to 30 s.
	Backoff func() backoff.BackOff
	// OnCaughtUp is called when all events of the stream are handled, and again after each lost connection.
	OnCaughtUp func(ctx context.Context)
	// OnNotice is called with the notices of the subscription. Each notice waits until all events before it are
	// handled.
	OnNotice func(subscription.Notice)
	// Logger gets the problems of the listener. Default: the logger of the client.
	Logger *slog.Logger
	// CallOptions are used for each request of the listener.
	CallOptions []eventstore.CallOption

	// Parallel is how many events are handled at the same time. Events with the same Key are handled one after the
	// other, in order. The checkpoint never passes an event that is not handled. Up to 64 times as many events are in
	// memory, and may be handled again after a crash. Only New supports it. At most 10000. Default: 1.
	Parallel int
	// Key returns the key of an event for Parallel. Default: the event's stream, which for a link is the stream of
	// its target.
	Key func(eventstore.ResolvedEvent) string

	// OnInit is called when Run begins, before the checkpoint is loaded. With a store with leases it is called each
	// time that this instance has acquired the lease. An error or a panic ends Run. After ErrStoreUnavailable it is
	// called again instead.
	OnInit func(ctx context.Context) error

	// Filter is a pointer to what Where takes by value. Only one of the two may be set.
	//
	// Deprecated: use Where.
	Filter *eventstore.Filter
	// Call has options that are applied before CallOptions.
	//
	// Deprecated: use CallOptions.
	Call []eventstore.CallOption
}

// Listener follows one stream. Its methods are safe for concurrent use.
type Listener struct {
	client *eventstore.Client
	cfg    Config
	filter *eventstore.Filter // nil: all events
	// savePause is the least time between two saves that a number of events causes while the listener catches up.
	savePause time.Duration

	// makeSink returns a sink that stores its checkpoint under this name.
	makeSink   func(name string, s Store) (sink, error)
	replaySlot chan struct{} // holds one value, which the running Patch or ReplayFailed has taken

	mu       sync.Mutex // guards the fields below
	status   Status
	mark     history.Mark           // of status.Checkpoint
	origin   origin                 // of the current subscription
	unstored map[string]unstoredIDs // by the name of the checkpoint
	rate     rate
	backlog  backlog
	running  bool
	stop     context.CancelFunc // ends the context of Run; nil when Run is not running
	sub      source             // nil when the listener is not subscribed
	waiters  *waiters           // nil when nobody is in WaitFor
	pauseState
	reminders     [problemCount]throttle.Reminder
	problemsSince [problemCount]time.Time // when each problem began
	emptyErr      error                   // why the stream has no events
	leaseOwner    leaseOwner              // the instance that has the lease, while this one waits for it

	recent       recent        // for WaitFor
	problems     atomic.Uint32 // a bit for each problem that exists
	hasLoggedIDs atomic.Bool   // that the store does not keep them
	calls        calls         // of the handler
	saves        calls         // of the checkpoint

	// Only the goroutine of Run uses these fields:
	hadLease    bool                // the listener has acquired the lease before, in any call of Run
	hasFollowed bool                // the listener has subscribed since Run began
	trouble     resubscribe.Trouble // of the subscriptions and leases since then
}

// New makes a listener that calls h with one event at a time. It checks the configuration. Run starts the listener.
func New(c *eventstore.Client, cfg Config, h Handler) (*Listener, error) {
	if cfg.Store == nil {
		cfg.Store = MemoryStore()
	}
	if h == nil {
		return nil, cfg.invalid("the handler is nil")
	}
	l, err := makeListener(c, cfg)
	if err != nil {
		return nil, err
	}
	l.makeSink = func(name string, s Store) (sink, error) {
		return &handlerSink{checkpointSaver: checkpointSaver{l: l, name: name, store: s}, handle: h}, nil
	}
	return l, nil
}

// makeListener makes a listener without makeSink. It checks what New, NewBatch and NewTx have in common.
func makeListener(c *eventstore.Client, cfg Config) (*Listener, error) {
	if cfg.Name == "" {
		cfg.Name = cfg.Stream
	}
	var savePause time.Duration
	if cfg.SaveEvery == 0 {
		cfg.SaveEvery, savePause = 100, time.Second
	}
	if cfg.SaveAfter == 0 {
		cfg.SaveAfter = time.Second
	}
	if cfg.Owner == "" {
		if cfg.ReclaimLease {
			return nil, cfg.invalid("ReclaimLease needs an Owner that stays the same after a restart")
		}
		cfg.Owner = defaultOwner()
	}
	if cfg.LeaseTTL == 0 {
		cfg.LeaseTTL = 15 * time.Second
	}
	if cfg.Backoff == nil {
		cfg.Backoff = defaultBackoff
	}
	if cfg.Key == nil {
		cfg.Key = streamOf
	}
	switch {
	case c == nil:
		return nil, cfg.invalid("the client is nil")
	case cfg.Stream == "":
		return nil, cfg.invalid("Stream is empty")
	case cfg.PageSize < 0 || cfg.PageSize > eventstore.MaxPageSize:
		return nil, cfg.invalid("PageSize must be 1 to %d, got %d", eventstore.MaxPageSize, cfg.PageSize)
	case cfg.SaveEvery < 0:
		return nil, cfg.invalid("SaveEvery must not be negative, got %d", cfg.SaveEvery)
	case cfg.SaveAfter < 0:
		return nil, cfg.invalid("SaveAfter must not be negative, got %v", cfg.SaveAfter)
	case cfg.LeaseTTL < 10*time.Millisecond:
		return nil, cfg.invalid("LeaseTTL must be at least 10ms, got %v", cfg.LeaseTTL)
	case cfg.Parallel < 0:
		return nil, cfg.invalid("Parallel must not be negative, got %d", cfg.Parallel)
	case cfg.Parallel > maxParallel:
		return nil, cfg.invalid("Parallel must be at most %d, got %d", maxParallel, cfg.Parallel)
	case cfg.OnFailure.action == park && cfg.OnFailure.stream == "":
		return nil, cfg.invalid("RetryThenPark needs the name of a stream")
	case cfg.OnFailure.action != stop && cfg.failureStream() == cfg.Stream:
		return nil, cfg.invalid("OnFailure would store failed events in %q, which the listener follows; use another stream", cfg.Stream)
	}
	filter, err := filters.FromConfig(cfg.Stream, cfg.Where, cfg.Filter)
	if err != nil {
		return nil, fmt.Errorf("listener %q: %w", cfg.Name, err)
	}
	if filter != nil {
		cfg.Where = *filter
	}
	if cfg.Fanout != nil && !cfg.sharesWith(cfg.Fanout) {
		return nil, cfg.invalid("Fanout must follow %q with the same Where", cfg.Stream)
	}
	cfg.CallOptions = slices.Concat(cfg.Call, cfg.CallOptions)
	if cfg.Logger == nil {
		cfg.Logger = c.Logger()
	}
	l := &Listener{client: c, cfg: cfg, filter: filter, savePause: savePause, status: Status{Checkpoint: cfg.From}}
	l.replaySlot = make(chan struct{}, 1)
	l.replaySlot <- struct{}{}
	l.changed = make(chan struct{})
	l.unstored = make(map[string]unstoredIDs)
	return l, nil
}

func (cfg Config) invalid(format string, args ...any) error {
	return fmt.Errorf("listener %q: %w: %s", cmp.Or(cfg.Name, cfg.Stream), eventstore.ErrArgument, fmt.Sprintf(format, args...))
}

func defaultBackoff() backoff.BackOff {
	return pause.Doubling(100*time.Millisecond, 30*time.Second)
}

// Run follows the stream until ctx ends or Stop is called. It then saves the checkpoint and returns nil. It returns
// an error when
//
//   - OnInit fails,
//   - the checkpoint cannot be loaded when Run begins, or not be saved within 5 s at the end,
//   - the checkpoint is past the end of the stream (*BeyondEndError),
//   - the server has other events before the checkpoint than the listener has handled (eventstore.ErrHistoryChanged),
//   - the handler fails and Config.OnFailure does not allow more attempts (*HandlerError),
//   - the client is closed (eventstore.ErrClosed), in any state. The context of the handler then ends too,
//   - the subscription ends, because the stream was hard-deleted, access was denied, or the server has rejected the
//     credentials for 10 minutes.
//
// After all other errors of the server and the store, Run waits and tries again. They are in Status.LastError. The
// client's logger gets a warning when such a problem begins, and again after pauses that grow from a minute to an hour.
//
// If the store is a Leaser, Run first waits for the lease, without a time limit. Status and the log say who has it.
// When the lease is lost, Run waits for it again. Errors of the store are then in Status.LastError, and Run returns
// only those that a retry cannot solve, such as denied access.
func (l *Listener) Run(ctx context.Context) error {
	ctx, err := l.begin(ctx)
	if err != nil {
		return err
	}
	err = whileOpen(ctx, l.client, func(ctx context.Context) error {
		if store, ok := l.cfg.Store.(Leaser); ok {
			return l.runLeased(ctx, store)
		}
		return l.followWithRestarts(ctx, l.cfg.Store)
	})
	if err != nil {
		err = fmt.Errorf("listener %q: %w", l.cfg.Name, err)
	}
	logEnd(l.cfg.Logger, err)
	l.end(err)
	return err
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
	if l.running {
		return nil, fmt.Errorf("listener %q: already running", l.cfg.Name)
	}
	l.running, l.hasCheckpoint, l.hasFollowed = true, false, false
	l.problems.Store(0)
	l.backlog = backlog{}
	ctx, l.stop = context.WithCancel(context.WithValue(l.markInside(ctx), describedKey{l.cfg.Name}, l))
	return ctx, nil
}

func (l *Listener) end(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stop()
	l.running, l.stop = false, nil
	l.runErr = err
	l.changeStatus(func(s *Status) {
		if s.State = StateStopped; err != nil {
			s.LastError = err
		}
	})
	l.broadcast()
}

// Stop makes Run save the checkpoint and return. Stop does not wait for that. The handler may call it. Its event then
// still counts as handled if the handler returns nil.
func (l *Listener) Stop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stop != nil {
		l.stop()
	}
}
