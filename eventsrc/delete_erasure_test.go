package eventsrc_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/typed"
)

type (
	customerJoined    struct{}
	customerLeft      struct{}
	customerForgotten struct{ Customer string }
)

// customers hides a customer who has left.
type customers struct {
	*eventsrc.View[any, int]
	client *eventstore.Client
	events *typed.Registry[any]
}

func newCustomers(client *eventstore.Client) customers {
	events := typed.NewRegistry[any](
		typed.JSON[customerJoined]("joined"), typed.JSON[customerLeft]("left"), typed.JSON[customerForgotten]("forgotten"),
	)
	view := eventsrc.NewView(eventsrc.NewStream(eventsrc.On(client), "customer", events), eventsrc.ViewConfig[any, int]{
		EvolveState: func(_ string, s eventsrc.State[int], e typed.Event[any]) eventsrc.State[int] {
			switch e.Value.(type) {
			case customerJoined:
				return s.With(1)
			case customerLeft:
				return s.Delete()
			}
			return s
		},
	})
	return customers{view, client, events.Personal(typed.MemoryKeys())}
}

func (c customers) join(t *testing.T) error {
	_, err := c.UpdateState(t.Context(), "7", func(eventsrc.State[int]) ([]any, error) { return []any{customerJoined{}}, nil })
	return err
}

func (c customers) erase(t *testing.T, person, stream string) error {
	return c.events.Erase(t.Context(), person, c.client, stream, customerForgotten{person})
}

func leave(s eventsrc.State[int]) ([]any, error) {
	if !s.Exists() {
		return nil, nil
	}
	return []any{customerLeft{}}, nil
}

func TestDeleteAndEraseInEitherOrder(t *testing.T) {
	tests := map[string]func(t *testing.T, c customers){
		"an erasure in its own category": func(t *testing.T, c customers) {
			require.NoError(t, c.erase(t, "7", "erasure-7"))
			require.NoError(t, c.Delete(t.Context(), "7", leave))
			require.NoError(t, c.erase(t, "7", "erasure-7"))
		},
		"an erasure revives nothing": func(t *testing.T, c customers) {
			require.NoError(t, c.Delete(t.Context(), "7", leave))
			require.ErrorIs(t, c.erase(t, "7", "customer-7"), eventstore.ErrArgument)
		},
		"a deletion hides no erasure": func(t *testing.T, c customers) {
			require.NoError(t, c.erase(t, "7", "customer-7"))
			require.ErrorIs(t, c.Delete(t.Context(), "7", leave), eventstore.ErrArgument)
			require.NoError(t, c.erase(t, "7", "customer-7"))
			require.NoError(t, c.Delete(t.Context(), "7", leave))
		},
	}

	for name, test := range tests {
		for kind, metadata := range map[string]string{"open": `{}`, "protected": `{"$acl":{"$r":"sales"}}`} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				c := newCustomers(eventstoretest.Run(t).Client(t))
				_, err := c.client.SetRawMetadata(t.Context(), "customer-7", eventstore.Any, []byte(metadata))
				require.NoError(t, err)
				require.NoError(t, c.join(t))

				test(t, c)

				isDeleted, err := c.IsDeleted(t.Context(), "7")
				require.NoError(t, err)
				require.True(t, isDeleted)
			})
		}
	}
}

func TestTheLastErasureDoesNotStandInForAnotherPersons(t *testing.T) {
	c := newCustomers(eventstoretest.Run(t).Client(t))
	require.NoError(t, c.erase(t, "8", "customer-7"))
	require.NoError(t, c.erase(t, "7", "customer-7"))

	require.ErrorContains(t, c.Delete(t.Context(), "7", leave), `the erasure of "8"`)
}

func TestAHiddenAggregateIsNotReopenedAfterItsDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		cached := newCustomers(srv.Client(t))
		require.NoError(t, cached.join(t))
		_, err := cached.UpdateState(t.Context(), "7", leave)
		require.NoError(t, err)

		require.NoError(t, newCustomers(srv.Client(t)).Delete(t.Context(), "7", leave))

		require.ErrorIs(t, cached.join(t), eventsrc.ErrTruncated)
	})
}

func TestAnErasureBeforeAnyRequestOfADeletionIsNotHidden(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCustomers(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t))

		for requests, isErased := 0, true; isErased; requests++ {
			key := strconv.Itoa(requests)
			require.NoError(t, errorOf(c.client.Append(t.Context(), "customer-"+key, eventstore.Any, c.events.Encode(customerJoined{}))))

			isErased = false
			left := requests
			storage := hookedStorage{eventsrc.On(c.client), func(string) error {
				if left--; left == -1 {
					isErased = c.erase(t, key, "customer-"+key) == nil // it fails behind the tombstone
				}
				return nil
			}}
			view := eventsrc.NewStream(storage, "customer", c.events).View(func(int, typed.Event[any]) int { return 1 })

			err := view.Delete(t.Context(), key, leave)
			require.Equal(t, isErased, err != nil, "%d requests: %v", requests, err)
		}
	})
}

func TestDeleteFindsAnErasureAnywhereInALongStream(t *testing.T) {
	for _, before := range []int{1, 499, 500, 501, 1200} {
		for _, isCached := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c := newCustomers(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t))
				join := func(times int) {
					events := c.events.Encode(slices.Repeat([]any{customerJoined{}}, times)...)
					require.NoError(t, errorOf(c.client.Append(t.Context(), "customer-7", eventstore.Any, events)))
				}
				join(before)
				require.NoError(t, c.erase(t, "7", "customer-7"))
				join(600)
				if isCached {
					require.NoError(t, errorOf(c.Get(t.Context(), "7")))
				}

				require.ErrorContains(t, c.Delete(t.Context(), "7", leave), `the erasure of "7"`, before)
			})
		}
	}
}

func TestDeleteFindsAnErasureThatARestoreHasBrought(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		c, backup := newCustomers(p.Client), newCustomers(p.Backup.Direct)
		for range 2 {
			require.NoError(t, c.join(t))
		}
		require.NoError(t, backup.erase(t, "7", "customer-7"))
		require.NoError(t, backup.join(t))

		requests := 0
		storage := hookedStorage{eventsrc.On(p.Client), func(string) error {
			if requests++; requests == 2 { // after the search for a tombstone
				p.Restore()
			}
			return nil
		}}
		view := eventsrc.NewStream(storage, "customer", c.events).View(func(int, typed.Event[any]) int { return 1 })

		require.ErrorContains(t, view.Delete(t.Context(), "7", leave), `the erasure of "7"`)
	})
}
