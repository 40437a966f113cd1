package conformance_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/typed"
)

// A real server writes in several steps, between which a rival can read. A client that mistakes them fails in a few
// of a hundred races, so these tests make many.

func TestRivalsForANewStream(t *testing.T) {
	raceForNames(t, func(testing.TB, *eventstore.Client, string) {})
}

func TestRivalsForADeletedStream(t *testing.T) { raceForNames(t, slowleader.Deleted) }

type nameClaimed struct{}

var (
	claimEvents  = typed.NewRegistry[nameClaimed](typed.JSON[nameClaimed]("claimed"))
	errNameTaken = errors.New("the name is taken")
)

func countOwners(owners int, _ typed.Event[nameClaimed]) int { return owners + 1 }

func checkFree(_ context.Context, owners int) error {
	if owners > 0 {
		return errNameTaken
	}
	return nil
}

// claimant is a process that stores an event unless the stream of the name has one.
type claimant func(ctx context.Context, name string) error

func claimWithView(_ *testing.T, client *eventstore.Client) claimant {
	stream := eventsrc.NewStream(eventsrc.On(client), "conformance", claimEvents)
	view := eventsrc.NewView(stream, eventsrc.ViewConfig[nameClaimed, int]{Evolve: countOwners, AllowTruncated: true})
	return func(ctx context.Context, name string) error {
		_, err := view.Update(ctx, name, func(owners int) ([]nameClaimed, error) { return []nameClaimed{{}}, checkFree(ctx, owners) })
		return err
	}
}

func claimWithStore(t *testing.T, client *eventstore.Client) claimant {
	t.Helper()
	store, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[nameClaimed, int]{
		Config: atomicstore.Config[nameClaimed]{Category: "conformance", Events: claimEvents}, Fold: countOwners,
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return func(ctx context.Context, name string) error {
		_, err := store.StoreIfValid(ctx, name, nameClaimed{}, checkFree)
		return err
	}
}

func raceForNames(t *testing.T, prepare func(tb testing.TB, c *eventstore.Client, stream string)) {
	t.Helper()
	srv := serve(t)
	client := srv.Client(t)
	races := 150
	if testenv.TCP.Get() == "" {
		races = 5 // the embedded server writes in one step
	}
	for _, start := range []func(*testing.T, *eventstore.Client) claimant{claimWithView, claimWithStore} {
		rivals := make([]claimant, 4)
		for i := range rivals {
			rivals[i] = start(t, srv.Client(t))
		}
		for race := range races {
			name := "rivals-" + strconv.Itoa(race) + "-" + uuid.NewString()
			prepare(t, client, "conformance-"+name)
			require.Equal(t, 1, countWinners(t, rivals, name), name)
			require.Zero(t, countWinners(t, rivals, name), "a cached state of %s lacks its event", name)
		}
	}
}

func countWinners(t *testing.T, rivals []claimant, name string) int {
	t.Helper()
	ctx := testContext(t)
	var winners atomic.Int32
	var claims sync.WaitGroup
	for _, claim := range rivals {
		claims.Go(func() {
			time.Sleep(rand.N(4 * time.Millisecond)) // about as long as a commit
			err := claim(ctx, name)
			if err == nil {
				winners.Add(1)
			} else {
				assert.ErrorIs(t, err, errNameTaken)
			}
		})
	}
	claims.Wait()
	return int(winners.Load())
}
