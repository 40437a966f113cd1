package feed_test

import (
	"context"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// ends has the ways in which a function does not return, by the text of their errors.
var ends = map[string]func(){"a mistake": func() { panic("a mistake") }, "runtime.Goexit": runtime.Goexit}

func TestAPanicOfAViewIsAFailureOfTheEvent(t *testing.T) {
	for text, end := range ends {
		stream, _ := sums(eventsrc.Memory())
		_, err := stream.Save(t.Context(), "1", stream.Insert(added{1}))
		require.NoError(t, err)
		view := eventsrc.NewView(stream, eventsrc.ViewConfig[added, int]{Evolve: func(int, typed.Event[added]) int { end(); return 0 }})
		for range 2 { // the listener tries again
			_, err = feed.Values(view, nil)(t.Context(), []eventstore.ResolvedEvent{{Event: &eventstore.Event{Stream: "sum-1"}}})
			require.ErrorContains(t, err, text)
			require.NotErrorIs(t, err, listener.ErrStoreUnavailable)
		}
	}
}

// endingStore is a store whose Load does not return.
type endingStore struct {
	listener.Store
	end func()
}

func (s endingStore) Load(context.Context, string) (eventstore.Checkpoint, error) {
	s.end()
	return eventstore.Start, nil
}

func TestAPanicOfTheStoreEndsRun(t *testing.T) {
	for text, end := range ends {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			_, view := sums(eventsrc.Memory())
			cfg := feed.Config{Listener: listener.Config{Stream: "s", Store: endingStore{listener.MemoryStore(), end}}}
			f, err := feed.New(c, cfg, feed.Values(view, nil), &valueIndex{})
			require.NoError(t, err)
			require.ErrorContains(t, f.Run(t.Context()), text)
		})
	}
}
