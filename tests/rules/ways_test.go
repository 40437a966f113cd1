package rules

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
)

// A way is one of the ways in which events get to a handler.
type way struct {
	name string
	isTx bool
	new  func(*testing.T, *eventstore.Client, listener.Config, *database, listener.Handler) runner
}

// runner is a listener or a feed.
type runner interface {
	Run(ctx context.Context) error
}

var ways = []way{
	{name: "New", new: func(_ *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		return newPlain(c, cfg, db, h)
	}},
	{name: "NewBatch", new: func(_ *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		return must(listener.NewBatch(c, withStore(cfg, db), each(h)))
	}},
	{name: "Parallel", new: func(_ *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		cfg.Parallel = 2
		return newPlain(c, cfg, db, h)
	}},
	{name: "Partitions", new: func(_ *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		cfg.Partitions = 2
		return newPlain(c, cfg, db, h)
	}},
	{name: "Fanout", new: func(t *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		cfg.Fanout = must(listener.NewFanout(c, listener.FanoutConfig{Stream: cfg.Stream, Where: cfg.Where}))
		start(t, cfg.Fanout.Run)
		return newPlain(c, cfg, db, h)
	}},
	{name: "feed", new: func(_ *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		live := new(index)
		live.generation.Store(1)
		return newFeed(c, withStore(cfg, db), live, h)
	}},
	{name: "NewTx", isTx: true, new: func(_ *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		return newTx(c, cfg, db, h)
	}},
	{name: "NewTxBatch", isTx: true, new: func(_ *testing.T, c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) runner {
		return must(listener.NewTxBatch(c, cfg, db, func(ctx context.Context, _ int, batch []eventstore.ResolvedEvent) error {
			return each(h)(ctx, batch)
		}))
	}},
}

func newPlain(c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) *listener.Listener {
	return must(listener.New(c, withStore(cfg, db), h))
}

func newTx(c *eventstore.Client, cfg listener.Config, db *database, h listener.Handler) *listener.Listener {
	return must(listener.NewTx(c, cfg, db, func(ctx context.Context, _ int, e eventstore.ResolvedEvent) error { return h(ctx, e) }))
}

// newFeed returns a feed whose source calls h.
func newFeed(c *eventstore.Client, cfg listener.Config, to *index, h listener.Handler) *feed.Feed {
	return newGeneration(c, 1, cfg, to, h)
}

func newGeneration(c *eventstore.Client, number int, cfg listener.Config, to *index, h listener.Handler) *feed.Feed {
	cfg.Name = strings.TrimSuffix(cfg.Name, "/1")
	source := func(ctx context.Context, batch []eventstore.ResolvedEvent) ([]eventstore.ResolvedEvent, error) {
		return batch, each(h)(ctx, batch)
	}
	return must(feed.New(c, feed.Config{Listener: cfg, Generation: number}, source, to))
}

// withStore returns cfg with db as its store, unless it has one.
func withStore(cfg listener.Config, db *database) listener.Config {
	if cfg.Store == nil {
		cfg.Store = db
	}
	return cfg
}

func each(h listener.Handler) listener.BatchHandler {
	return func(ctx context.Context, batch []eventstore.ResolvedEvent) error {
		for _, e := range batch {
			if err := h(ctx, e); err != nil {
				return err
			}
		}
		return nil
	}
}

// index is a feed.Index that keeps only the number of its live generation.
type index struct{ generation atomic.Int64 }

func (x *index) Generations(context.Context) (int, []int, error) {
	return int(x.generation.Load()), nil, nil
}

func (*index) Create(context.Context, int) error                            { return nil }
func (*index) Write(context.Context, int, []eventstore.ResolvedEvent) error { return nil }
func (*index) Delete(context.Context, int) error                            { return nil }

func (x *index) Switch(_ context.Context, generation int) error {
	x.generation.Store(int64(generation))
	return nil
}
