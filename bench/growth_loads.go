package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

const growthEventSize = 256

// growthValue has growthEventSize bytes as JSON.
var growthValue = struct{ Text string }{strings.Repeat("x", growthEventSize-len(`{"Text":""}`))}

func appendOne(ctx context.Context, c *eventstore.Client, stream string) error {
	_, err := c.Append(ctx, stream, eventstore.Any, []eventstore.EventData{eventstore.JSONEvent(contend.EventType, growthValue)})
	return err
}

// cpuForEach returns the CPU time of this process during do, in microseconds for each of ops operations.
func cpuForEach(ops int, do func() error) (float64, error) {
	runtime.GC() // so that do does not pay for the garbage of its preparation
	before := contend.Used().CPU
	err := do()
	return micros(contend.Used().CPU-before) / float64(ops), err
}

// givingUpCost returns the CPU time for each caller that waits for a server that is gone, when their context ends.
//
//nolint:contextcheck // the server starts and ends without a context
func givingUpCost(ctx context.Context, callers int) (cost float64, err error) {
	s, err := server.Start(server.Config{HTTP: server.Off})
	if err != nil {
		return 0, err
	}
	var gone atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if gone.Load() { // another process may have the port by now
			return nil, errors.New("the server is gone")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	c, err := eventstore.Connect(ctx, s.URL(), eventstore.WithDialer(dial), eventstore.WithMaxInFlight(1),
		eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return 0, errors.Join(err, s.Close())
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	gone.Store(true)
	if err := s.Close(); err != nil {
		return 0, err
	}
	waiting, giveUp := context.WithCancel(ctx)
	defer giveUp()
	var all sync.WaitGroup
	for range callers {
		all.Go(func() { _, _ = c.ReadEvent(waiting, "nothing", eventstore.Start) })
	}
	for c.Stats().Queued < int64(callers) && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	return cpuForEach(callers, func() error {
		giveUp()
		all.Wait()
		return ctx.Err()
	})
}

// appendCost returns the CPU time of the client for an append. All callers append to one stream and wait for each reply.
func appendCost(ctx context.Context, callers, appends int) (cost float64, err error) {
	b, err := start(ctx, &target{kind: embeddedServer}, new(contend.Task))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, b.close(ctx)) }()
	each := appends / callers
	return cpuForEach(callers*each, func() error {
		ctx, fail := context.WithCancelCause(ctx)
		defer fail(nil)
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				for range each {
					if err := appendOne(ctx, b.client, b.stream); err != nil {
						fail(err)
						return
					}
				}
			})
		}
		all.Wait()
		return context.Cause(ctx)
	})
}

// audience is many subscriptions to one stream on one connection. Each has a goroutine that receives its events.
type audience struct {
	client        *eventstore.Client
	stream        string
	subscriptions int
	events        int           // of a burst
	ready         chan struct{} // gets a value from each subscription when it is live, and after each burst; has room for all
}

// withAudience calls do when all subscriptions are live, and closes them afterwards.
func withAudience(ctx context.Context, a audience, do func(context.Context, *audience) error) error {
	a.ready = make(chan struct{}, a.subscriptions)
	var all sync.WaitGroup
	defer all.Wait()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	for range a.subscriptions {
		all.Go(func() { fail(a.receive(ctx)) })
	}
	if err := a.wait(ctx); err != nil {
		return err
	}
	return do(ctx, &a)
}

func (a *audience) receive(ctx context.Context) error {
	live := sync.OnceFunc(func() { a.ready <- struct{}{} })
	s, err := subscription.Open(ctx, a.client, subscription.Config{
		Stream: a.stream, From: eventstore.End,
		OnNotice: func(n subscription.Notice) {
			if n.Kind == subscription.NoticeCaughtUp {
				live()
			}
		},
	})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	for n := 1; ; n++ {
		if _, err := s.Recv(ctx); err != nil {
			return err
		}
		if n%a.events == 0 {
			a.ready <- struct{}{}
		}
	}
}

func (a *audience) wait(ctx context.Context) error {
	for range a.subscriptions {
		select {
		case <-a.ready:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// burst appends events, and waits until each subscription has received them.
func (a *audience) burst(ctx context.Context) error {
	events := make([]eventstore.EventData, a.events)
	for i := range events {
		events[i] = eventstore.JSONEvent(contend.EventType, growthValue)
	}
	if _, err := a.client.Append(ctx, a.stream, eventstore.Any, events); err != nil {
		return err
	}
	return a.wait(ctx)
}

// deliveryCost returns the CPU time for an event that one subscription receives. The server is in this process, so that
// its time counts too. A burst has the same size for any number of subscriptions.
//
//nolint:contextcheck // the server starts and ends without a context
func deliveryCost(ctx context.Context, subscriptions, deliveries int) (cost float64, err error) {
	const events = 50
	s, err := server.Start(server.Config{HTTP: server.Off})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	c, err := eventstore.Connect(ctx, s.URL())
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	bursts := max(deliveries/subscriptions/events, 1)
	err = withAudience(ctx, audience{client: c, stream: "live", subscriptions: subscriptions, events: events}, func(ctx context.Context, a *audience) error {
		if err := a.burst(ctx); err != nil { // to warm up: the first events make stacks and the heap grow
			return err
		}
		cost, err = cpuForEach(bursts*events*subscriptions, func() error {
			for range bursts {
				if err := a.burst(ctx); err != nil {
					return err
				}
			}
			return nil
		})
		return err
	})
	return cost, err
}

// idleMemory returns the heap of the client for each subscription after a burst of events, in kilobytes.
func idleMemory(ctx context.Context, subscriptions, events int) (kilobytes float64, err error) {
	b, err := start(ctx, &target{kind: embeddedServer}, new(contend.Task))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, b.close(ctx)) }()
	before := liveHeap()
	err = withAudience(ctx, audience{client: b.client, stream: b.stream, subscriptions: subscriptions, events: events}, func(ctx context.Context, a *audience) error {
		err := a.burst(ctx)
		kilobytes = (liveHeap() - before) / 1000 / float64(subscriptions)
		return err
	})
	return kilobytes, err
}

// liveHeap returns the bytes of the heap without garbage.
func liveHeap() float64 {
	runtime.GC()
	runtime.GC() // a pool keeps its objects during the first one
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// The stores of checkpoints.
const (
	memoryStore = "memory"
	fileStore   = "file"
	boltStore   = "bbolt"
)

// catchUpTime returns the microseconds that a listener with the default settings takes for a stored event. This is not
// CPU time, because a store waits for the disk.
func catchUpTime(ctx context.Context, store string, events int) (took float64, err error) {
	dir, err := os.MkdirTemp("", "bench")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	b, err := start(ctx, &target{kind: embeddedServer}, &contend.Task{Read: true, Events: events, Size: growthEventSize})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, b.close(ctx)) }()
	var l *listener.Listener
	cfg := listener.Config{Name: "bench", Stream: b.stream, OnCaughtUp: func(context.Context) { l.Stop() }}
	switch store {
	case memoryStore:
		cfg.Store = listener.MemoryStore()
	case fileStore:
		cfg.Store = listener.FileStore(dir)
	case boltStore:
		db, err := bbolt.Open(filepath.Join(dir, "checkpoints.db"), 0o600, nil)
		if err != nil {
			return 0, err
		}
		defer func() { _ = db.Close() }() // the file is removed next
		if cfg.Store, err = boltstore.New(db, "checkpoints"); err != nil {
			return 0, err
		}
	}
	handled := 0
	if l, err = listener.New(b.client, cfg, func(context.Context, eventstore.ResolvedEvent) error { handled++; return nil }); err != nil {
		return 0, err
	}
	began := time.Now()
	if err = l.Run(ctx); err == nil && handled != events {
		err = fmt.Errorf("the listener has handled %d of %d events", handled, events)
	}
	return micros(time.Since(began)) / float64(events), err
}
