package listener_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// idStore has one checkpoint, whose ID a test can read and set.
type idStore struct {
	at eventstore.Checkpoint
	id string
}

func (s *idStore) Load(ctx context.Context, _ string) (eventstore.Checkpoint, error) {
	listener.ReportCheckpointID(ctx, s.id)
	return s.at, nil
}

func (s *idStore) Save(ctx context.Context, _ string, at eventstore.Checkpoint) error {
	s.at, s.id = at, listener.CheckpointID(ctx)
	return nil
}

// Other releases compare these digests.
func TestTheStoredFormOfAListenersFilter(t *testing.T) {
	var many []string
	for i := range 100 {
		many = append(many, fmt.Sprint("c", i))
	}
	for digest, where := range map[string]eventstore.Filter{
		"":                 {},
		",where=cNhki":     eventstore.Category("order"),
		",where=cNhkiEn1k": eventstore.Category("refund").Or("order"),
		",where=s01Oi":     eventstore.StreamPrefix("größe"),
		",where=tJorX":     eventstore.EventTypePrefix("paid"),
		",where=xt5m4":     eventstore.StreamRegexp("^a"),
		",where=x4Lql":     eventstore.ExcludeSystemEvents(),
		",where=xawGR":     eventstore.Category("order").Or(many...),
	} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			appendTo(t, c, "s", "a")
			first, err := c.LastEvent(t.Context(), "s")
			require.NoError(t, err)
			store := new(idStore)
			run := func(where eventstore.Filter) error {
				l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Where: where, Store: store}, succeed)
				require.NoError(t, err)
				return runFor(t, l, time.Minute)
			}

			require.NoError(t, run(where))
			require.Equal(t, fmt.Sprintf("after 0,at 0,%v%s", first.Event.ID, digest), store.id)
			store.id += ",later=field"
			require.NoError(t, run(where))
			require.Equal(t, digest != "", run(eventstore.Filter{}) != nil, "without the filter")
		})
	}
}

// Earlier releases saved no progress over the events that Where had excluded, even when they stopped.
func TestACheckpointWhoseIDNamesNoFilterPassesEarlierRemovals(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "s", "alarm", "reading", "reading", "alarm")
		first, err := c.ReadEvent(t.Context(), "s", eventstore.At(0))
		require.NoError(t, err)
		require.NoError(t, c.TruncateBefore(t.Context(), "s", 3))

		store := &idStore{at: eventstore.After(0), id: fmt.Sprint("after 0,at 0,", first.Event.ID)}
		var got seen
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Where: eventstore.EventTypePrefix("alarm"), Store: store}, got.handle)
		require.NoError(t, err)
		require.NoError(t, runFor(t, l, time.Minute))
		got.want(t, 3, 1)

		appendTo(t, c, "s", "alarm", "alarm")
		require.NoError(t, c.TruncateBefore(t.Context(), "s", 5))
		require.ErrorIs(t, runFor(t, l, time.Minute), subscription.ErrTruncated, "the checkpoint has its filter now")
	})
}
