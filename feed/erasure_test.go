package feed_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

type (
	joined struct {
		Member string
		Name   string `personal:"Member"`
	}
	visited struct{}
)

var memberEvents = typed.NewRegistry[any](typed.JSON[joined]("joined"), typed.JSON[visited]("visited"))

// text collects what several goroutines write.
type text struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (t *text) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.all.Write(p)
}

func (t *text) add(values ...any) { _, _ = fmt.Fprintf(t, "%+v\n", values) }

// take returns the text since the last call.
func (t *text) take() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.all.Reset()
	return t.all.String()
}

// textIndex adds the documents of its only generation to a [text].
type textIndex[D any] struct {
	feed.Index[D]
	to *text
}

func (textIndex[D]) Generations(context.Context) (int, []int, error) { return 1, nil, nil }

func (i textIndex[D]) Write(_ context.Context, _ int, documents []D) error {
	i.to.add(documents)
	return nil
}

// feedText runs a feed of the stream member-7 until the test ends.
func feedText[D any](t *testing.T, c *eventstore.Client, rate float64, source feed.Source[D], to *text) {
	t.Helper()
	f, err := feed.New(c, feed.Config{Listener: listener.Config{Stream: "member-7"}, Rate: rate}, source, textIndex[D]{to: to})
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { to.add(f.Run(t.Context())) })
	t.Cleanup(running.Wait)
}

func TestDocumentsThatWaitForTheRateAreErased(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		keys, index := typed.MemoryKeys(), new(text)
		events := memberEvents.Personal(keys)
		_, err := c.Append(t.Context(), "member-7", eventstore.Any, events.Encode(joined{"7", "Ann"}))
		require.NoError(t, err)
		feedText(t, c, 0.1, feed.Events(events), index)
		after(5 * time.Second)
		require.NoError(t, keys.Erase(t.Context(), "7"))
		after(10 * time.Second)
		require.Contains(t, index.take(), "{Member:7 Name:}")
	})
}

// funcIndex calls a function for the documents of its only generation.
type funcIndex[D any] struct {
	textIndex[D]
	write func(context.Context, []D) error
}

func (i funcIndex[D]) Write(ctx context.Context, _ int, documents []D) error {
	return i.write(ctx, documents)
}

func TestAnIndexDoesNotStoreAnErasedNameWithANewKey(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		keys := typed.MemoryKeys()
		events := memberEvents.Personal(keys)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.Append(ctx, "member-7", eventstore.Any, events.Encode(joined{"7", "Ann"}))
		require.NoError(t, err)
		var stored []any
		index := funcIndex[typed.Event[any]]{write: func(ctx context.Context, documents []typed.Event[any]) error {
			if err := keys.Erase(ctx, "7"); err != nil {
				return err
			}
			_, err := c.Append(ctx, "copy", eventstore.Any, events.EncodeContext(ctx, documents[0].Value))
			if err == nil {
				stored = append(stored, documents[0].Value)
			}
			return err
		}}
		f, err := feed.New(c, feed.Config{Listener: listener.Config{Stream: "member-7"}}, feed.Events(events), index)
		require.NoError(t, err)
		require.NoError(t, f.Run(ctx))
		require.Equal(t, []any{joined{Member: "7"}}, stored)
	})
}

// One process erases a person. Both go on, and nobody calls Refresh.
func TestAnErasedNameIsNowhere(t *testing.T) {
	const name = "Ann Example"
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, admin *eventstore.Client) {
		ctx, results, index, logs := t.Context(), new(text), new(text), new(text)
		nameOf := func(name string, e typed.Event[any]) string {
			if j, ok := e.Value.(joined); ok {
				return j.Name
			}
			return name
		}
		start := func() (keys typed.Keys, use func(event any)) {
			c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{Level: slog.LevelDebug}))))
			keys = typed.CachedKeys(typed.StreamKeys(c, "person"), time.Minute)
			cfg := atomicstore.Config[any]{Category: "member", Events: memberEvents.Personal(keys)}
			view := eventsrc.NewView(eventsrc.NewStream(eventsrc.On(c), "member", cfg.Events), eventsrc.ViewConfig[any, string]{
				Evolve: nameOf, Snapshots: eventsrc.SnapshotsOn(c), SnapshotEvery: 1,
			})
			plain, err := atomicstore.New(c, cfg)
			require.NoError(t, err)
			folded, err := atomicstore.NewFolded(c, atomicstore.FoldedConfig[any, string]{Config: cfg, Fold: nameOf, Snapshots: "state", SnapshotEvery: 1})
			require.NoError(t, err)
			feedText(t, c, 0, feed.Values(view, nil), index)
			feedText(t, c, 0, feed.Events(cfg.Events), index) //nolint:contextcheck // as above
			var follower sync.WaitGroup
			follower.Go(func() {
				for s, err := range view.Follow(ctx, "7", eventstore.Start) {
					results.add(s, err)
				}
			})
			t.Cleanup(follower.Wait)
			return keys, func(event any) {
				results.add(view.Update(ctx, "7", func(string) ([]any, error) { return []any{event}, nil }))
				for _, id := range []string{"repeated", time.Now().String()} {
					results.add(plain.StoreIfValid(ctx, "7", visited{}, func(context.Context, []typed.Event[any]) error { return nil }, atomicstore.RequestID(id)))
					results.add(folded.StoreIfValid(ctx, "7", visited{}, func(context.Context, string) error { return nil }, atomicstore.RequestID("f"+id)))
				}
				results.add(view.Get(ctx, "7", eventsrc.Stored()))
				results.add(view.At(ctx, "7", 0))
				results.add(plain.Events(ctx, "7"))
				after(time.Second)
			}
		}
		_, web := start()
		keys, office := start()
		web(joined{"7", name})
		office(visited{})
		require.Contains(t, results.take(), name)
		require.Contains(t, index.take(), name)

		require.NoError(t, keys.Erase(ctx, "7"))
		web(visited{}) // it still has the key
		after(time.Minute)
		results.take()
		index.take()
		web(visited{})
		office(visited{})
		_, restarted := start()
		restarted(visited{})

		stored := new(text)
		for e, err := range admin.ReadAll(ctx, eventstore.Start) {
			require.NoError(t, err)
			stored.add(e.Original().Stream, string(e.Original().Data), string(e.Original().Metadata))
		}
		for where, all := range map[string]*text{"results and errors": results, "index": index, "logs": logs, "server": stored} {
			found := all.take()
			require.NotEmpty(t, found, where)
			require.NotContains(t, found, name, where)
		}
	})
}
