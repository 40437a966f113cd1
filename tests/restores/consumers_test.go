package restores

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/typed"
)

// consume returns the labels of the events that a consumer has got, in their order, also with an error.
type consume func(ctx context.Context) (labels string, err error)

// consumer is a way to use the events of the stream.
type consumer struct {
	name        string
	open        func(r *run, c *eventstore.Client) consume
	isBackward  bool
	isAggregate bool // it has no choice of the source or the page size
	loads       bool // it returns a state, which it caches
	follows     bool // it waits for new events
}

var consumers = []consumer{
	{name: "read", open: read},
	{name: "read backward", open: read, isBackward: true},
	{name: "subscription", open: subscribe, follows: true},
	{name: "listener", open: listen, follows: true},
	{name: "View.Follow", open: followView, isAggregate: true, follows: true},
	{name: "View.Get", open: getView, isAggregate: true, loads: true},
	{name: "Store.Events", open: getEvents, isAggregate: true, loads: true},
	{name: "FoldedStore.State", open: getState, isAggregate: true, loads: true},
}

// collect adds the label of an event of the stream to got, and ignores other events.
func (r *run) collect(got *strings.Builder, e eventstore.ResolvedEvent) {
	if e.Event == nil || e.Event.Stream != stream {
		return
	}
	var n note
	if err := json.Unmarshal(e.Event.Data, &n); err != nil {
		r.t.Errorf("event %d: %v", e.Event.Number, err)
	}
	got.WriteString(n.Label)
	r.count()
}

func (r *run) fold(labels string, e typed.Event[note]) string {
	r.count()
	return labels + e.Value.Label
}

// isComplete reports whether a follower has got the last event that will ever be written.
func (r *run) isComplete(labels string) bool {
	events := r.Backup + r.Lost + r.Later
	if r.Fault.restores() {
		events = r.Backup + r.New + r.Later
	}
	return strings.HasSuffix(labels, fmt.Sprintf("%s:%d ", laterPart, events-1))
}

func read(r *run, c *eventstore.Client) consume {
	var opts []eventstore.ReadOption
	if filter := r.Source.filter(); !filter.IsZero() {
		opts = append(opts, filter)
	}
	from := eventstore.Start
	if r.consumer.isBackward {
		from, opts = eventstore.End, append(opts, eventstore.Backward())
	}
	if r.PageSize > 0 {
		opts = append(opts, eventstore.PageSize(r.PageSize))
	}
	if r.Borrowed {
		opts = append(opts, eventstore.Borrowed())
	}
	return func(ctx context.Context) (string, error) {
		var got strings.Builder
		for e, err := range c.ReadStream(ctx, r.Source.stream(), from, opts...) {
			if err != nil {
				return got.String(), err
			}
			r.collect(&got, e)
		}
		return got.String(), nil
	}
}

func subscribe(r *run, c *eventstore.Client) consume {
	return func(ctx context.Context) (string, error) {
		var beyond error
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		s, err := subscription.Open(ctx, c, subscription.Config{
			Stream: r.Source.stream(), Where: r.Source.filter(), PageSize: r.PageSize, Borrowed: r.Borrowed,
			OnNotice: func(n subscription.Notice) {
				if n.Kind == subscription.NoticeBeyond {
					beyond = n.Err
					cancel()
				}
			},
		})
		if err != nil {
			return "", err
		}
		defer func() { _ = s.Close() }() // it may have ended
		var got strings.Builder
		for !r.isComplete(got.String()) {
			e, err := s.Recv(ctx)
			if beyond != nil {
				return got.String(), beyond
			}
			if err != nil {
				return got.String(), err
			}
			r.collect(&got, e)
		}
		return got.String(), nil
	}
}

func listen(r *run, c *eventstore.Client) consume {
	return func(ctx context.Context) (string, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var got strings.Builder
		cfg := listener.Config{Stream: r.Source.stream(), Where: r.Source.filter(), PageSize: r.PageSize}
		l, err := listener.New(c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			r.collect(&got, e)
			if r.isComplete(got.String()) {
				cancel()
			}
			return nil
		})
		require.NoError(r.t, err)
		err = l.Run(ctx)
		if r.isComplete(got.String()) {
			return got.String(), nil
		}
		if err == nil {
			err = ctx.Err()
		}
		return got.String(), err
	}
}

func newView(r *run, c *eventstore.Client) *eventsrc.View[note, string] {
	return eventsrc.NewView(eventsrc.NewStream(eventsrc.On(c), category, notes), eventsrc.ViewConfig[note, string]{
		Name: "labels", Evolve: r.fold, Snapshots: eventsrc.SnapshotsOn(c),
	})
}

// followView returns the last state, or the first that has two histories. Follow may start over with the new history.
func followView(r *run, c *eventstore.Client) consume {
	return func(ctx context.Context) (labels string, err error) {
		for state, err := range newView(r, c).Follow(ctx, key, eventstore.Start) {
			if err != nil {
				return labels, err
			}
			labels = state.Value
			if r.isComplete(labels) || r.isMixed(labels) {
				break
			}
		}
		return labels, nil
	}
}

func getView(r *run, c *eventstore.Client) consume {
	view := newView(r, c)
	return func(ctx context.Context) (string, error) {
		state, err := view.Get(ctx, key)
		return state.Value, err
	}
}

var storeConfig = atomicstore.Config[note]{Category: category, Events: notes, Scope: func(note) string { return key }}

func getEvents(r *run, c *eventstore.Client) consume {
	store, err := atomicstore.New(c, storeConfig)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { assert.NoError(r.t, store.Close()) })
	return func(ctx context.Context) (string, error) {
		events, err := store.Events(ctx, key)
		var got strings.Builder
		for _, e := range events {
			got.WriteString(e.Value.Label)
		}
		return got.String(), err
	}
}

func getState(r *run, c *eventstore.Client) consume {
	store, err := atomicstore.NewFolded(c, atomicstore.FoldedConfig[note, string]{Config: storeConfig, Fold: r.fold, Snapshots: "snapshot"})
	require.NoError(r.t, err)
	r.t.Cleanup(func() { assert.NoError(r.t, store.Close()) })
	return func(ctx context.Context) (string, error) { return store.State(ctx, key) }
}
