package readside

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
	"github.com/goeventstore/eventstore/internal/app/shares"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// Config configures the read sides of a service. Service is required. All processes of a service need the same
// configuration, apart from Process.
type Config struct {
	// Service is the name of the service that stores the events, as in chief.Config.
	Service string
	// Sides lists the read sides to run.
	Sides []Side
	// Shards is the number of shards, and thus of events that each read side can handle concurrently, at most 10000.
	// Default: 16.
	Shards int
	// Process identifies this process to the others, and must be unique among running processes. Default: the host
	// name, the process ID and a random suffix.
	Process string
	// LeaseTTL is how long the other processes wait before they take over the shards of a crashed one. Default: 15 s.
	LeaseTTL time.Duration
	// Exclusive promises that no other process can run the service's read sides at the same time, for example because
	// this one has the only connection to an embedded server. After a crash, the process then takes over all shards
	// without waiting for LeaseTTL. If another process does run, handlers receive events twice and out of order.
	Exclusive bool
}

// Side defines one read side. ID and Handler are required.
type Side struct {
	// ID is the name under which progress is stored. It consists of letters, digits, "-" and "_", and must begin and
	// end with a letter or digit.
	ID      string
	Handler Handler
	// Timeout limits the duration of a call to the handler. Default: 30 s.
	Timeout time.Duration
	// OnFailure decides what happens when the handler rejects an event. Default: [Retry].
	OnFailure Policy
	// StartPaused makes a new read side wait for [ReadSides.Resume]. It has no effect on an existing one.
	StartPaused bool
}

// Policy decides what a shard does with an event that the handler has rejected. Any error or panic is a rejection,
// except for the following failures, after which the event is retried regardless of the policy:
//
//   - A call that exceeds Side.Timeout, or any other context error.
//   - A gRPC code that a proxy or gRPC itself can cause: UNAVAILABLE, DEADLINE_EXCEEDED, CANCELLED, RESOURCE_EXHAUSTED,
//     UNIMPLEMENTED, UNAUTHENTICATED or PERMISSION_DENIED. [RemoteHandler] and chief.HTTPReader return UNAVAILABLE for
//     a response that did not come from a read handler.
//   - A stored event that this program cannot decode.
//   - An error that matches [listener.ErrStoreUnavailable].
type Policy int

const (
	// Retry retries the event until the handler succeeds, with a backoff of up to 30 s. Later events in the same shard
	// wait. It is the zero value.
	Retry Policy = iota
	// Stop stops the shard at the first rejection. [ReadSides.Resume] continues with the same event.
	Stop
	// Skip continues with the next event. Skipped events are kept for [ReadSides.Skipped] and [ReadSides.Replay].
	Skip
	// ReplayStop retries the event 5 times, 5 s apart, and then behaves like Stop.
	ReplayStop
	// ReplaySkip retries the event 5 times, 5 s apart, and then behaves like Skip.
	ReplaySkip
)

// ReadSides runs and manages the read sides of one process. Its methods are safe for concurrent use.
//
// Each shard is in one of these states, which [ReadSides.List] reports:
//
//	waiting   no process owns it, because the processes have just started or one was lost
//	running   a process is delivering its events
//	retrying  the handler failed, and the event is retried after a backoff
//	paused    Pause was called, or the read side is new and has Side.StartPaused
//	stopped   the handler rejected an event as often as Side.OnFailure allows
//
// The transitions are:
//
//	waiting            -> running   a process acquires the shard's lease
//	running            -> retrying  the handler fails
//	retrying           -> running   the handler succeeds, or the event is skipped
//	running, retrying  -> waiting   the process stops or loses the lease
//	retrying           -> stopped   see Side.OnFailure
//	retrying           -> waiting   Resume, so that the event is retried immediately
//	any                -> paused    Pause
//	paused, stopped    -> waiting   Resume, or Skip for a stopped shard
//	any but paused     -> waiting   Restart
//
// The list of read sides with their paused and stopped shards is the last event of the stream <service>~readsides,
// which every process polls once a second. All other streams that the package writes also start with
// <service>~readside.
type ReadSides struct {
	client  *eventstore.Client
	cfg     Config
	sides   map[string]*Side
	control *control
	fanout  *listener.Fanout   // shares one subscription to live events among all shards
	pages   *sharedpages.Cache // caches stored events, so that the shards can share their reads
	workers *shares.Coordinator[shard, job]

	// stopFanout cancels the shared subscription to live events, which then restarts. Only the goroutine that runs the
	// subscription uses this field.
	stopFanout context.CancelFunc

	logFilter   *logFilter // filters and rate-limits the log messages of the shards' listeners
	processes   *processes
	checkpoints *checkpoints

	running atomic.Bool
}

// shard identifies one shard of one read side.
type shard struct {
	side   string
	number int
}

var validID = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_-]*[A-Za-z0-9])?$`)

// New returns the read sides of this process without making any request. Call [ReadSides.Run] to start them.
func New(client *eventstore.Client, cfg Config) (*ReadSides, error) {
	invalid := func(format string, args ...any) (*ReadSides, error) {
		return nil, fmt.Errorf("%w: readside: %s", eventstore.ErrArgument, fmt.Sprintf(format, args...))
	}

	cfg.Shards = cmp.Or(cfg.Shards, 16)
	cfg.LeaseTTL = cmp.Or(cfg.LeaseTTL, 15*time.Second)
	if cfg.Process == "" {
		host, _ := os.Hostname()
		cfg.Process = fmt.Sprintf("%s-%d-%s", cmp.Or(host, "unknown"), os.Getpid(), uuid.NewString()[:8])
	}

	switch {
	case client == nil:
		return invalid("the client is nil")
	case cfg.Service == "" || strings.Contains(cfg.Service, "-"):
		return invalid(`Config.Service must be the name of a chief service, without "-", got %q`, cfg.Service)
	case cfg.Shards < 1 || cfg.Shards > 10_000:
		return invalid("Config.Shards must be from 1 to 10000, got %d", cfg.Shards)
	case cfg.LeaseTTL < 100*time.Millisecond:
		return invalid("Config.LeaseTTL must be at least 100ms, got %v", cfg.LeaseTTL)
	}

	r := &ReadSides{
		client:    client,
		cfg:       cfg,
		sides:     make(map[string]*Side),
		workers:   shares.NewCoordinator[shard, job](),
		pages:     sharedpages.NewCache(client, eventstore.AllStreams, eventstore.StreamPrefix(cfg.Service+"-")),
		control:   &control{client: client, stream: layout.ControlStream(cfg.Service)},
		logFilter: newLogFilter(client.Logger()),
	}

	var err error
	r.fanout, err = listener.NewFanout(client, listener.FanoutConfig{
		Stream: eventstore.AllStreams,
		Where:  eventstore.StreamPrefix(cfg.Service + "-"),
		OnNotice: func(n subscription.Notice) {
			// The server may have been restored from a backup while we were disconnected, so start a new subscription.
			if n.Kind == subscription.NoticeResubscribed {
				r.stopFanout()
			}
		},
	})
	if err != nil {
		return nil, err
	}

	for _, side := range cfg.Sides {
		side.Timeout = cmp.Or(side.Timeout, 30*time.Second)
		switch {
		case !validID.MatchString(side.ID):
			return invalid(`a read side ID must consist of letters, digits, "-" and "_", and begin and end with a letter or digit, got %q`, side.ID)
		case r.sides[side.ID] != nil:
			return invalid("two read sides have the ID %q", side.ID)
		case side.Handler == nil:
			return invalid("the read side %q has no handler", side.ID)
		case side.Timeout < 0:
			return invalid("the timeout of the read side %q must not be negative, got %v", side.ID, side.Timeout)
		case side.OnFailure < Retry || side.OnFailure > ReplaySkip:
			return invalid("the read side %q has an unknown Policy, %d", side.ID, side.OnFailure)
		}
		r.sides[side.ID] = &side
	}

	r.processes = &processes{
		client:      client,
		stream:      cfg.Service + "~readside~processes",
		ttl:         cfg.LeaseTTL,
		alive:       make(map[string]process),
		dead:        make(map[string]bool),
		self:        process{Name: cfg.Process, Sides: slices.Sorted(maps.Keys(r.sides)), Shards: cfg.Shards},
		isExclusive: cfg.Exclusive,
	}
	r.checkpoints = &checkpoints{
		client:     client,
		prefix:     layout.CheckpointPrefix(cfg.Service),
		processes:  r.processes,
		log:        slog.New(r.logFilter),
		reserved:   make(map[string]string),
		unreleased: make(map[string]bool),
		checkedOn:  make(map[string]int64),
	}
	return r, nil
}

// skippedStream returns the stream with links to the events that a read side has skipped.
func (r *ReadSides) skippedStream(id string) string { return layout.SkippedStream(r.cfg.Service, id) }

// stopTimeout is how long a shutdown waits for running handler calls before it cancels them.
const stopTimeout = 5 * time.Second

// pollInterval is how often a process checks the event store for changes that other processes have made.
const pollInterval = time.Second

// Run delivers the events of this process's shards until ctx is done, and then returns nil. It returns an error if the
// client is closed. Other event store errors are logged to the client's logger and retried.
func (r *ReadSides) Run(ctx context.Context) error {
	if r.running.Swap(true) {
		return fmt.Errorf("%w: readside: Run is already running", eventstore.ErrArgument)
	}

	c := &assigner{ReadSides: r, logLimit: throttle.NewLimiter(1, time.Minute)}
	watchProcesses := func(ctx context.Context) { r.processes.run(bookkeeping.Mark(ctx), r.workers.Wake) }
	closed := r.workers.Run(ctx, c.step, stopTimeout, r.runFanout, r.pages.Run, watchProcesses)

	// Announce our exit, so that the other processes take over our shards without waiting for the leases to expire.
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := r.processes.sendHeartbeat(last, true); err != nil {
		c.report(last, err)
	}

	r.running.Store(false)
	return closed
}

// runFanout runs the one subscription that feeds new events to all shards, until ctx is done. It retries without
// reporting errors. While it is down, each shard reads for itself and reports its own errors.
func (r *ReadSides) runFanout(ctx context.Context) {
	for ctx.Err() == nil {
		run, stop := context.WithCancel(ctx)
		r.stopFanout = stop
		if err := r.fanout.Run(run); err != nil {
			_ = pause.For(ctx, pollInterval)
		}
		stop()
	}
}
