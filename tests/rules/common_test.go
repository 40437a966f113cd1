// Package rules runs every path that applies a rule against every kind of input, and expects one answer for each input.
// A new kind of input gets a row, and so does a new path; see docs/maintainers/listener.md.
package rules

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// name is that of the listener in each cell. It is also the name that the feed "model" gives its first generation.
const name = "model/1"

var quiet = eventstore.WithLogger(slog.New(slog.DiscardHandler))

// cell runs one cell of a table in virtual time, with a server of its own.
func cell(t *testing.T, row, column string, test func(*testing.T, *eventstore.Client), opts ...eventstoretest.Option) {
	serverCell(t, row, column, func(t *testing.T, srv *eventstoretest.Server) { test(t, srv.Client(t, quiet)) }, opts...)
}

// serverCell is like cell, for a test that makes its own client.
func serverCell(t *testing.T, row, column string, test func(*testing.T, *eventstoretest.Server), opts ...eventstoretest.Option) {
	t.Run(row+"/"+column, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if v := recover(); v != nil { // from must
					t.Error(v)
				}
			}()
			test(t, eventstoretest.Run(t, append(opts, eventstoretest.InMemory())...))
		})
	})
}

func add(t *testing.T, c *eventstore.Client, stream string, n int) {
	for range n {
		_, err := c.AppendOne(t.Context(), stream, eventstore.Any, eventstore.JSONEvent("placed", struct{}{}))
		require.NoError(t, err)
	}
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// database is a store with transactions that can be down.
type database struct {
	listener.Store
	lock      chan struct{}
	downUntil atomic.Int64
}

func newDatabase() *database {
	return &database{Store: listener.MemoryStore(), lock: make(chan struct{}, 1)}
}

func (d *database) check() error {
	if time.Now().UnixNano() < d.downUntil.Load() {
		return errors.New("connection refused")
	}
	return nil
}

func (d *database) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := d.check(); err != nil {
		return eventstore.Start, err
	}
	return d.Store.Load(ctx, name)
}

func (d *database) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if err := d.check(); err != nil {
		return err
	}
	return d.Store.Save(ctx, name, at)
}

func (d *database) InTx(ctx context.Context, name string, do func(int, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	d.lock <- struct{}{}
	defer func() { <-d.lock }()

	at, err := d.Load(ctx, name)
	if err != nil && !errors.Is(err, listener.ErrNoCheckpoint) {
		return err
	}
	at, err = do(0, at)
	if err != nil {
		return err
	}
	return d.Save(ctx, name, at)
}

// link connects one client to a server, and can keep it away.
type link struct {
	srv    *eventstoretest.Server
	isDown atomic.Bool
}

func newLink(srv *eventstoretest.Server) *link { return &link{srv: srv} }

func (l *link) client(t *testing.T) *eventstore.Client {
	return l.srv.Client(t, quiet, eventstore.WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if l.isDown.Load() {
			return nil, errors.New("no route")
		}
		return l.srv.Dial(ctx, network, address)
	}))
}

// cut ends all connections, of which the others come back at once.
func (l *link) cut() {
	l.isDown.Store(true)
	l.srv.Cut()
}

func (l *link) restore() { l.isDown.Store(false) }

// start calls run in the background. stop ends it, and returns its error.
func start(t *testing.T, run func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()

	stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	t.Cleanup(func() { _ = stop() })
	return stop
}

// seen collects the events that a callback gets.
type seen struct {
	mu     sync.Mutex
	events []eventstore.ResolvedEvent
}

func (s *seen) add(e eventstore.ResolvedEvent) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, e.Clone())
}

func (s *seen) handle(_ context.Context, e eventstore.ResolvedEvent) error {
	s.add(e)
	return nil
}

func (s *seen) all() []eventstore.ResolvedEvent {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.events)
}

func (s *seen) numbers() (numbers []int64) {
	for _, e := range s.all() {
		numbers = append(numbers, e.Original().Number)
	}
	return numbers
}

func ignore(context.Context, eventstore.ResolvedEvent) error { return nil }
func fail(context.Context, eventstore.ResolvedEvent) error   { return errors.New("a bug") }
