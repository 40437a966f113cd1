package feed_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
)

// document is the number of an event. Its id is the same, so that searches must never miss one that they have found.
type document = int64

// numbers is a source of documents.
func numbers(_ context.Context, events []eventstore.ResolvedEvent) (all []document, _ error) {
	for _, e := range events {
		all = append(all, e.Event.Number)
	}
	return all, nil
}

// written is a call of Write.
type written struct {
	at         time.Time
	generation int
	documents  []document
}

// searchEngine is a search engine that several processes use. It checks what searches see after each change.
type searchEngine struct {
	t *testing.T

	mu          sync.Mutex // guards the fields below
	live        int
	generations map[int]map[document]bool
	found       map[document]bool // what searches have seen
	writes      []written
	repeated    int // documents that a generation had already
}

func newSearchEngine(t *testing.T) *searchEngine {
	t.Helper()
	return &searchEngine{t: t, generations: map[int]map[document]bool{}, found: map[document]bool{}}
}

// changed checks that searches still find all documents that they have found before. mu must be locked.
func (s *searchEngine) changed() {
	if s.live == 0 {
		return
	}
	now := s.generations[s.live]
	for d := range s.found {
		if !now[d] {
			s.t.Errorf("generation %d has no document %d, which searches have found before", s.live, d)
		}
	}
	maps.Copy(s.found, now)
}

// want requires that one generation exists, which is live and has the documents 0 to count-1.
func (s *searchEngine) want(t *testing.T, generation, count int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	require.Equal(t, generation, s.live)
	require.Equal(t, []int{generation}, slices.Collect(maps.Keys(s.generations)))
	require.Len(t, s.generations[generation], count)
	for d := range count {
		require.Contains(t, s.generations[generation], document(d))
	}
}

// count returns how many documents a generation has.
func (s *searchEngine) count(generation int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.generations[generation])
}

// process is the connection of one process to its index and its checkpoints.
type process struct {
	*searchEngine
	store listener.Store
	// fault is called for each call that changes something, before and after the change. If it returns an error, the call
	// fails at this point.
	fault func(call string, after bool) error
}

// do makes a change with the faults of the process.
func (p *process) do(call string, change func() error) error {
	if p.fault == nil {
		return change()
	}
	if err := p.fault(call, false); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	return p.fault(call, true)
}

func (p *process) change(call string, change func() error) error {
	return p.do(call, func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		defer p.changed()
		return change()
	})
}

func (p *process) Generations(context.Context) (live int, others []int, err error) {
	err = p.do("generations", func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		live = p.live
		others = slices.DeleteFunc(slices.Sorted(maps.Keys(p.generations)), func(g int) bool { return g == live })
		return nil
	})
	return live, others, err
}

func (p *process) Create(_ context.Context, generation int) error {
	return p.change("create", func() error { p.generations[generation] = map[document]bool{}; return nil })
}

var errNoGeneration = errors.New("no such generation")

func (p *process) Write(_ context.Context, generation int, documents []document) error {
	return p.change(fmt.Sprint("write ", generation), func() error {
		g, ok := p.generations[generation]
		if !ok {
			return errNoGeneration
		}
		for _, d := range documents {
			if g[d] {
				p.repeated++
			}
			g[d] = true
		}
		p.writes = append(p.writes, written{time.Now(), generation, documents})
		return nil
	})
}

func (p *process) Switch(_ context.Context, generation int) error {
	return p.change("switch", func() error {
		if _, ok := p.generations[generation]; !ok {
			return errNoGeneration
		}
		p.live = generation
		return nil
	})
}

func (p *process) Delete(_ context.Context, generation int) error {
	return p.change("delete", func() error { delete(p.generations, generation); return nil })
}

// The process is also the store of its checkpoints.

func (p *process) Load(ctx context.Context, name string) (at eventstore.Checkpoint, err error) {
	err = p.do("load "+name, func() (err error) { at, err = p.store.Load(ctx, name); return err })
	return at, err
}

func (p *process) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return p.do("save", func() error { return p.store.Save(ctx, name, at) })
}

func (p *process) Remove(ctx context.Context, name string) error {
	return p.do("remove", func() error { return p.store.(listener.Remover).Remove(ctx, name) })
}

// bubble runs a test with virtual time.
func bubble(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		test(t, srv, srv.Client(t))
	})
}

// write stores events in the stream s.
func write(t *testing.T, c *eventstore.Client, count int) {
	t.Helper()
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.EventData{Type: "numbered"}
	}
	_, err := c.Append(t.Context(), "s", eventstore.Any, events)
	require.NoError(t, err)
}

// config returns the configuration of a process.
func (p *process) config(generation int) feed.Config {
	return feed.Config{Listener: listener.Config{Name: "search", Stream: "s", Store: p}, Generation: generation}
}

// start runs a feed. stop ends it and returns the error of Run.
func start(t *testing.T, c *eventstore.Client, cfg feed.Config, p *process) (f *feed.Feed, stop func() error) {
	t.Helper()
	f, err := feed.New(c, cfg, numbers, p)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	return f, func() error { cancel(); return <-done }
}

// after waits for d, and until all goroutines are idle.
func after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
