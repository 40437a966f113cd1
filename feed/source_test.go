package feed_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// added is an event. The value of a key is the sum of its events. 0 deletes the value.
type added struct{ N int }

var addedEvents = typed.NewRegistry[added](typed.JSON[added]("added"))

func sums(storage eventsrc.Storage) (*eventsrc.Stream[added], *eventsrc.View[added, int]) {
	stream := eventsrc.NewStream(storage, "sum", addedEvents)
	return stream, eventsrc.NewView(stream, eventsrc.ViewConfig[added, int]{
		EvolveState: func(_ string, s eventsrc.State[int], e typed.Event[added]) eventsrc.State[int] {
			if e.Value.N == 0 {
				return s.Delete()
			}
			return s.With(s.Value + e.Value.N)
		},
	})
}

// valueIndex records the values that it gets, in one generation.
type valueIndex struct {
	mu      sync.Mutex // guards the fields below
	live    int
	batches [][]feed.Value[int]
	fail    func() error
}

func (x *valueIndex) Generations(context.Context) (live int, others []int, err error) {
	return x.live, nil, nil
}
func (x *valueIndex) Create(context.Context, int) error        { return nil }
func (x *valueIndex) Switch(_ context.Context, live int) error { x.live = live; return nil }
func (x *valueIndex) Delete(context.Context, int) error        { return nil }

func (x *valueIndex) Write(_ context.Context, _ int, batch []feed.Value[int]) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.batches = append(x.batches, batch)
	if x.fail != nil {
		return x.fail()
	}
	return nil
}

// Each key is in a batch once, and its values never go back, although calls fail and events arrive all the time.
func TestValuesNeverGoBack(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		stream, view := sums(eventsrc.On(c))
		add := func(key string, n int) {
			_, err := stream.Save(t.Context(), key, stream.Insert(added{n}))
			require.NoError(t, err)
		}
		for i := range 100 {
			add(fmt.Sprint(i%5), 1)
		}
		calls := 0
		index := &valueIndex{fail: func() error {
			if calls++; calls%3 == 0 {
				return errors.New("the reply was lost")
			}
			return nil
		}}
		f, err := feed.New(c, feed.Config{Listener: listener.Config{
			Name: "sums", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("sum-"), SaveEvery: 30,
		}}, feed.Values(view, nil), index)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- f.Run(ctx) }()
		for i := range 100 {
			add(fmt.Sprint(i%5), 1)
			after(20 * time.Millisecond)
			if i%30 == 0 {
				srv.Cut()
			}
		}
		add("4", 0)
		after(time.Minute)
		cancel()
		require.NoError(t, <-done)

		last := map[string]feed.Value[int]{}
		for _, batch := range index.batches {
			inBatch := map[string]bool{}
			for _, v := range batch {
				require.False(t, inBatch[v.Key], "a key is in a batch once")
				inBatch[v.Key] = true
				require.GreaterOrEqual(t, v.Sequence, last[v.Key].Sequence)
				last[v.Key] = v
			}
		}
		for key := range 4 {
			require.Equal(t, 40, last[fmt.Sprint(key)].Value)
		}
		require.False(t, last["4"].Exists())
	})
}

// The order of the values is that of the last event of each key.
func TestTheOrderOfValues(t *testing.T) {
	_, view := sums(eventsrc.Memory())
	var events []eventstore.ResolvedEvent
	for _, stream := range []string{"sum-1", "sum-2-b", "other", "sum-1", "sum-3"} {
		events = append(events, eventstore.ResolvedEvent{Event: &eventstore.Event{Stream: stream}})
	}
	events = append(events, eventstore.ResolvedEvent{}) // a link to an event that was deleted
	keys := func(keys func(eventstore.ResolvedEvent) []string) (all []string) {
		values, err := feed.Values(view, keys)(t.Context(), events)
		require.NoError(t, err)
		for _, v := range values {
			all = append(all, v.Key)
		}
		return all
	}
	require.Equal(t, []string{"2-b", "1", "3"}, keys(nil))
	require.Equal(t, []string{"all", "other", "sum-1", "sum-3"}, keys(func(e eventstore.ResolvedEvent) []string {
		if e.Event.Stream == "sum-2-b" {
			return []string{"all"}
		}
		return []string{e.Event.Stream}
	}))
}

// An outage of the storage is not the fault of an event, so that no event is given up.
func TestErrorsOfTheStorageAreNotThoseOfAnEvent(t *testing.T) {
	_, view := sums(eventsrc.Memory())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	events := []eventstore.ResolvedEvent{{Event: &eventstore.Event{Stream: "sum-1"}}}
	_, err := feed.Values(view, nil)(ctx, events)
	require.ErrorIs(t, err, listener.ErrStoreUnavailable)
	require.ErrorContains(t, err, `read the value of "1"`)
}

func TestEventsWithTheirGoValues(t *testing.T) {
	source := feed.Events(addedEvents.Skip(nil))
	documents, err := source(t.Context(), []eventstore.ResolvedEvent{
		{Event: &eventstore.Event{Type: "added", Data: []byte(`{"N":5}`)}}, {Event: &eventstore.Event{Type: "other"}},
	})
	require.NoError(t, err)
	require.Len(t, documents, 1)
	require.Equal(t, 5, documents[0].Value.N)
	documents, err = source(t.Context(), []eventstore.ResolvedEvent{{Event: &eventstore.Event{Type: "other"}}})
	require.NoError(t, err)
	require.Empty(t, documents)
}

// Streams that were deleted before their events are read have no value.
func TestDeletedStreams(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		stream := eventsrc.NewStream(eventsrc.On(c), "sum", addedEvents)
		view := eventsrc.NewView(stream, eventsrc.ViewConfig[added, int]{
			Evolve: func(n int, e typed.Event[added]) int { return n + e.Value.N }, AllowTruncated: true,
		})
		for _, key := range []string{"soft", "hard", "kept"} {
			_, err := stream.Save(t.Context(), key, stream.Insert(added{5}))
			require.NoError(t, err)
		}
		_, err := c.Delete(t.Context(), "sum-soft", eventstore.Any)
		require.NoError(t, err)
		_, err = c.HardDelete(t.Context(), "sum-hard", eventstore.Any)
		require.NoError(t, err)
		index := &valueIndex{}
		f, err := feed.New(c, feed.Config{Listener: listener.Config{
			Name: "sums", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("sum-"),
		}}, feed.Values(view, nil), index)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- f.Run(ctx) }()
		after(time.Second)
		exists := map[string]bool{}
		for _, batch := range index.batches {
			for _, v := range batch {
				exists[v.Key] = v.Exists()
			}
		}
		require.Equal(t, map[string]bool{"soft": false, "hard": false, "kept": true}, exists)
		cancel()
		require.NoError(t, <-done)
	})
}

// deletedKeys is a key store of a program, whose streams were hard-deleted.
type deletedKeys struct{ typed.Keys }

func (deletedKeys) Find(context.Context, string) (typed.Key, bool, error) {
	return typed.Key{}, false, eventstore.ErrStreamDeleted
}

func TestADeletedStreamOfAKeyStoreDoesNotDeleteTheValue(t *testing.T) {
	type named struct {
		ID   string
		Name string `personal:"ID"`
	}
	storage, events := eventsrc.Memory(), typed.NewRegistry[named](typed.JSON[named]("named"))
	_, err := storage.Append(t.Context(), "user-7", eventstore.Any, events.Personal(typed.MemoryKeys()).Encode(named{"7", "Ann"}))
	require.NoError(t, err)
	view := eventsrc.NewView(eventsrc.NewStream(storage, "user", events.Personal(deletedKeys{})), eventsrc.ViewConfig[named, string]{
		Evolve: func(_ string, e typed.Event[named]) string { return e.Value.Name },
	})

	_, err = feed.Values(view, nil)(t.Context(), []eventstore.ResolvedEvent{{Event: &eventstore.Event{Stream: "user-7"}}})
	require.ErrorAs(t, err, new(*typed.KeysError))
}

// misconfigured is a storage whose settings are wrong.
type misconfigured struct{ eventsrc.Storage }

func (misconfigured) ReadPage(context.Context, string, int64, int) (eventstore.Page, error) {
	return eventstore.Page{Last: -1}, eventstore.ErrArgument
}

func TestAnInvalidKeyIsNoOutage(t *testing.T) {
	_, view := sums(misconfigured{eventsrc.Memory()})
	read := func(key string) error {
		source := feed.Values(view, func(eventstore.ResolvedEvent) []string { return []string{key} })
		_, err := source(t.Context(), []eventstore.ResolvedEvent{{Event: &eventstore.Event{Stream: "sum-1"}}})
		return err
	}

	for _, key := range []string{"", "\xff", strings.Repeat("k", 1025)} {
		require.ErrorIs(t, read(key), eventstore.ErrArgument)
		require.NotErrorIs(t, read(key), listener.ErrStoreUnavailable)
	}
	require.ErrorIs(t, read("1"), listener.ErrStoreUnavailable, "other errors with ErrArgument can pass")
}
