package feed

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/erasure"
	"github.com/goeventstore/eventstore/listener"
)

// Config says which events a feed sends to the index.
type Config struct {
	// Listener says which stream the feed follows, and where it keeps its checkpoints. Each generation has a listener of
	// its own, which is called Name/1 for the generation 1. Checkpoints and skipped events have this name. If Store has
	// leases, several instances of the feed can run: one works, and the others wait.
	//
	// If Where is a secondary index of the server, the feed switches to a new generation only when the server has indexed
	// the events of the log. For a user-defined index, it waits only for the events that the live generation has passed.
	//
	// SaveEvery is the largest number of events in a batch. Default: 100, or as many as Rate allows in a second if that is
	// less. SaveAfter is how long a new event waits for others. Default: 100 ms. OnInit, OnCaughtUp and OnNotice must be
	// nil, and Parallel must not be set.
	Listener listener.Config
	// Generation is the number of the generation that the index should have. If another one is live, Run builds this one
	// and switches to it. The number need not be higher than the old one. Default: 1.
	Generation int
	// Rate is how many documents the index gets in a second, on average. After a pause, it can get those of one second at
	// once. During a rebuild, the live generation can use the whole rate, and the new one gets the rest. Default: no limit.
	Rate float64
}

// Feed sends documents to an index. Its methods are safe for concurrent use.
type Feed struct {
	client *eventstore.Client
	cfg    Config
	index  manager
	write  func(ctx context.Context, g *generation, events []eventstore.ResolvedEvent) error
	// holder holds the lease while the feed works, which it does in OnInit. It never follows the stream.
	holder *listener.Listener

	mu         sync.Mutex  // guards the fields below
	live, next *generation // nil if there is none, or if another instance works
}

// New makes a feed that sends the documents of source to the index. It checks the configuration. Run starts the feed.
func New[D any](c *eventstore.Client, cfg Config, source Source[D], index Index[D]) (*Feed, error) {
	if cfg.Listener.Name == "" {
		cfg.Listener.Name = cfg.Listener.Stream
	}
	if cfg.Listener.Store == nil {
		cfg.Listener.Store = listener.MemoryStore()
	}
	if cfg.Listener.SaveAfter == 0 {
		cfg.Listener.SaveAfter = 100 * time.Millisecond
	}
	if cfg.Listener.SaveEvery == 0 {
		cfg.Listener.SaveEvery = 100
		if cfg.Rate > 0 {
			cfg.Listener.SaveEvery = int(max(1, min(100, cfg.Rate)))
		}
	}
	if cfg.Generation == 0 {
		cfg.Generation = 1
	}
	switch own := cfg.Listener; {
	case source == nil:
		return nil, cfg.invalid("the source is nil")
	case index == nil:
		return nil, cfg.invalid("the index is nil")
	case cfg.Generation < 0:
		return nil, cfg.invalid("Generation must not be negative")
	case cfg.Rate < 0:
		return nil, cfg.invalid("Rate must not be negative")
	case own.OnInit != nil || own.OnCaughtUp != nil || own.OnNotice != nil:
		return nil, cfg.invalid("OnInit, OnCaughtUp and OnNotice must be nil")
	}
	f := &Feed{client: c, cfg: cfg, index: index}
	pacer := newPacer(cfg.Rate)
	f.write = func(ctx context.Context, g *generation, events []eventstore.ResolvedEvent) error {
		traced, trace := erasure.Begin(ctx)
		documents, err := source(traced, events)
		if err != nil || len(documents) == 0 {
			return err
		}
		waited, err := pacer.wait(ctx, &g.isLive, len(documents))
		if err == nil && waited && trace.Expiry().IsOver() { // a person may have been erased meanwhile
			traced, _ = erasure.Begin(ctx)
			documents, err = source(traced, events)
		}
		if err != nil || len(documents) == 0 {
			return err
		}
		g.markSent(events[len(events)-1].Checkpoint())
		return index.Write(traced, g.number, documents)
	}
	if _, err := f.newGeneration(cfg.Generation); err != nil { // checks the configuration of its listener
		return nil, err
	}
	holder := cfg.Listener
	holder.OnInit = f.work
	var err error
	f.holder, err = listener.New(c, holder, func(context.Context, eventstore.ResolvedEvent) error { return nil })
	return f, err
}

func (cfg Config) invalid(reason string) error {
	return fmt.Errorf("feed %q: %w: %s", cfg.Listener.Name, eventstore.ErrArgument, reason)
}

// Run keeps the index up to date until ctx ends, and then returns nil. If another instance has the lease, Run waits for
// it.
//
// If the index or the store of the checkpoints fails, Run tries again, however long that takes, and the client's logger
// gets warnings. Run returns an error for the same reasons as listener.Listener.Run, such as a document that fails
// after RetryThenStop. If the store of the checkpoints panics, the error is an *eventstore.PanicError.
func (f *Feed) Run(ctx context.Context) error {
	err := f.holder.Run(ctx)
	if ended := (*endError)(nil); errors.As(err, &ended) {
		return ended.error // without the text of the holder
	}
	return err
}

// endError is the error of a listener that has ended the feed.
type endError struct{ error }

func (e *endError) Unwrap() error { return e.error }

// Status is what a feed does.
type Status struct {
	// Live is the generation that answers searches. Its number is 0 before the first one is complete, and while another
	// instance has the lease. Status.Next then says who has the lease.
	Live GenerationStatus
	// Next is the generation that is being built. Its number is 0 if there is none. Lag is how many events are left.
	Next GenerationStatus
}

// GenerationStatus is the number of a generation, and what its listener does.
type GenerationStatus struct {
	Number int
	listener.Status
}

// Status returns the current status.
func (f *Feed) Status() Status {
	f.mu.Lock()
	live, next := f.live, f.next
	f.mu.Unlock()
	s := Status{Live: live.status(), Next: next.status()}
	if live == nil {
		s.Live.Status = f.holder.Status()
	}
	return s
}
