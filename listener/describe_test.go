package listener_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener"
)

func TestARecordDescribesItsListener(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := listener.StreamStore(c, "checkpoint-")
		described := func(name string) string {
			e, err := c.LastEvent(t.Context(), "checkpoint-"+name)
			require.NoError(t, err)
			var r struct{ Listener json.RawMessage }
			require.NoError(t, e.Event.Decode(&r))
			return string(r.Listener)
		}
		cfg := listener.Config{Name: "l", Stream: "größe", Where: eventstore.EventTypePrefix("a", "b"), Store: store, SaveAfter: time.Hour}
		l, err := listener.New(c, cfg, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
			return store.Save(ctx, "other", eventstore.Start)
		})
		require.NoError(t, err)
		_, err = c.AppendOne(t.Context(), "größe", eventstore.Any, eventstore.JSONEvent("a", 0))
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(time.Minute)
		const follows = `"name":"l","stream":"größe","filter":{"byType":true,"prefixes":["a","b"]},"advancedAt":"2000-01-01T00:00:05Z"`
		require.JSONEq(t, `{`+follows+`,"state":"caught up","handled":"after 0"}`, described("l"))
		require.Empty(t, described("other"), "the handler has saved it")
		require.NoError(t, stop())
		require.JSONEq(t, `{`+follows+`}`, described("l"))
		require.NoError(t, store.Save(t.Context(), "l", eventstore.Start))
		require.JSONEq(t, `{`+strings.Replace(follows, "00:00:05", "00:01:00", 1)+`}`, described("l"))
	})
}

func TestFiltersSurviveInARecord(t *testing.T) {
	for _, f := range []eventstore.Filter{
		eventstore.Category("a"), eventstore.StreamPrefix("a-"), eventstore.StreamPrefix("a,b", "c"), eventstore.StreamPrefix("$idx-et-a"),
		eventstore.EventTypePrefix("a"), eventstore.StreamRegexp("^a"), eventstore.ExcludeSystemEvents(), eventstore.Category("b").Or("a"),
	} {
		stored, fits := checkpoints.FilterOf(&f)
		require.True(t, fits)
		text, err := json.Marshal(stored)
		require.NoError(t, err)
		var read checkpoints.Filter
		require.NoError(t, json.Unmarshal(text, &read))
		require.Equal(t, f, read.Where(), string(text))
	}
}
