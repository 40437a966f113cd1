package feed_test

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// writeArticles stores events in the category article, and then one in another category.
func writeArticles(t *testing.T, c *eventstore.Client, count int) {
	t.Helper()
	for range count {
		_, err := c.AppendOne(t.Context(), "article-1", eventstore.Any, eventstore.EventData{Type: "numbered"})
		require.NoError(t, err)
	}
	_, err := c.AppendOne(t.Context(), "other-1", eventstore.Any, eventstore.EventData{Type: "other"})
	require.NoError(t, err)
}

func (p *process) configWhere(generation int, where eventstore.Filter) feed.Config {
	cfg := p.config(generation)
	cfg.Listener.Stream, cfg.Listener.Where = eventstore.AllStreams, where
	return cfg
}

func TestAGenerationWaitsForTheIndexOfTheServer(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "26.1")
	for name, where := range map[string]eventstore.Filter{
		"category index": eventstore.StreamPrefix("$idx-ce-article"),
		"type index":     eventstore.StreamPrefix("$idx-et-numbered"),
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
				writeArticles(t, c, 3)
				release := srv.HoldIndexes()
				writeArticles(t, c, 2)
				var log bytes.Buffer
				cfg := p.configWhere(1, where)
				cfg.Listener.Logger = slog.New(slog.NewTextHandler(&log, nil))
				f, stop := start(t, c, cfg, p)
				after(12 * time.Second)
				require.Zero(t, f.Status().Live.Number)
				release()
				after(5 * time.Second)
				p.want(t, 1, 5)
				require.NoError(t, stop())
				require.Contains(t, log.String(), "generation 1 has not reached event 3@article-1")
			})
		})
	}
}

// The live generation was built before the server had the index.
func TestARebuildFromAUserDefinedIndexLosesNoDocument(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "26.1")
	const user, builtIn = "$idx-user-artcl", "$idx-ce-article" // the embedded server has no user-defined indexes
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if !f.FromServer && bytes.Contains(f.Body, []byte(user)) {
				return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte(user), []byte(builtIn)))
			}
			return eventstoretest.Pass
		})
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		writeArticles(t, c, 3)
		release := srv.HoldIndexes()
		writeArticles(t, c, 2)
		_, stop := start(t, c, p.configWhere(1, eventstore.StreamPrefix("article-")), p)
		after(5 * time.Second)
		p.want(t, 1, 5)
		require.NoError(t, stop())

		f, stop := start(t, c, p.configWhere(2, eventstore.StreamPrefix(user)), p)
		after(10 * time.Second)
		require.Equal(t, 1, f.Status().Live.Number)
		release()
		writeArticles(t, c, 1)
		after(5 * time.Second)
		p.want(t, 2, 6)
		require.NoError(t, stop())

		_, stop = start(t, c, p.configWhere(3, eventstore.StreamPrefix(user)), p)
		after(5 * time.Second)
		p.want(t, 3, 6) // although the log has a later event
		require.NoError(t, stop())
	})
}

func TestAFeedDoesNotWaitForEventsThatItDoesNotPick(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "26.1")
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		writeArticles(t, c, 4)
		cfg := p.configWhere(1, eventstore.StreamPrefix("$idx-ce-article"))
		cfg.Listener.Pick = func(e eventstore.ResolvedEvent) bool { return e.Event.Number < 3 }
		_, stop := start(t, c, cfg, p)
		after(2 * time.Second)
		p.want(t, 1, 3)
		require.NoError(t, stop())
	})
}

func TestAFeedOfACategoryDoesNotDependOnTheIndex(t *testing.T) {
	for _, grpc := range []string{"", "23.10", "26.1"} {
		t.Run("gRPC "+grpc, func(t *testing.T) {
			t.Setenv(string(testenv.GRPC), grpc)
			bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
				writeArticles(t, c, 2)
				defer srv.HoldIndexes()()
				for generation := 1; generation <= 2; generation++ {
					writeArticles(t, c, 1)
					_, stop := start(t, c, p.configWhere(generation, eventstore.Category("article")), p)
					after(2 * time.Second)
					p.want(t, generation, 2+generation)
					require.NoError(t, stop())
				}
			})
		})
	}
}
