package eventsrc_test

import (
	"bytes"
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// slowKeys needs a millisecond to find a key.
type slowKeys struct{ typed.Keys }

func (k slowKeys) Find(ctx context.Context, person string) (typed.Key, bool, error) {
	time.Sleep(time.Millisecond)
	return k.Keys.Find(ctx, person)
}

// withManyPersons gives a test a view whose key 1 has the events of 100 persons, and no cache for their keys. The test may take
// as long as it takes to read these events eight times.
func withManyPersons(t *testing.T, test func(t *testing.T, view *eventsrc.View[any, string], keys typed.Keys)) {
	t.Helper()
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		keys := slowKeys{typed.MemoryKeys()}
		events := patientEvents.Personal(keys)
		var persons []any
		for i := range 100 {
			persons = append(persons, admitted{strconv.Itoa(i), "Ann"})
		}
		_, err := client.Append(t.Context(), "c-1", eventstore.Any, events.Encode(persons...))
		require.NoError(t, err)
		view, _ := viewAndFold(t, client, events, nameOf)
		began := time.Now()
		test(t, view, keys)
		require.Less(t, time.Since(began), 800*time.Millisecond)
	})
}

func TestReadersWithoutCachedKeysDoNotTakeTurns(t *testing.T) {
	withManyPersons(t, func(t *testing.T, view *eventsrc.View[any, string], _ typed.Keys) {
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() {
				if _, err := view.Get(t.Context(), "1"); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	})
}

func TestRequestsWithoutCachedKeysShareARead(t *testing.T) {
	withManyPersons(t, func(t *testing.T, view *eventsrc.View[any, string], _ typed.Keys) {
		var callers sync.WaitGroup
		for i := range 10 {
			callers.Go(func() {
				if _, err := view.Update(t.Context(), "1", treat, eventsrc.RequestID(strconv.Itoa(i))); err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	})
}

func TestHistoryDoesNotReadAllKeysForEachValue(t *testing.T) {
	withManyPersons(t, func(t *testing.T, view *eventsrc.View[any, string], keys typed.Keys) {
		_, err := view.Update(t.Context(), "1", treat)
		require.NoError(t, err)
		for s, err := range view.History(t.Context(), "1", eventstore.Start) {
			require.NoError(t, err)
			require.Equal(t, s.Sequence < 100, s.Value == "Ann")
			if s.Sequence == 99 {
				require.NoError(t, keys.Erase(t.Context(), "99"))
				time.Sleep(100 * time.Millisecond)
			}
		}
	})
}
