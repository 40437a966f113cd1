package typed_test

import (
	"context"
	"encoding/hex"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/tombstone"
	"github.com/goeventstore/eventstore/typed"
)

type (
	namedPayment struct {
		Customer string
		Name     string `personal:"Customer"`
		Cents    int
	}
	payerForgotten struct{ Customer string }

	// meteredKeys is a wrapper of the program, which hides the type of the store.
	meteredKeys struct{ typed.Keys }
)

var paymentEvents = typed.NewRegistry[any](typed.JSON[namedPayment]("paid"), typed.JSON[payerForgotten]("forgotten"))

func TestEraseTellsReadModelsOnceNoCacheHasTheKey(t *testing.T) {
	for name, tt := range map[string]struct {
		wrap func(typed.Keys) typed.Keys
		wait time.Duration
	}{
		"no cache":        {func(k typed.Keys) typed.Keys { return k }, 0},
		"a cache":         {func(k typed.Keys) typed.Keys { return typed.CachedKeys(k, time.Minute) }, time.Minute},
		"a wrapped cache": {func(k typed.Keys) typed.Keys { return meteredKeys{typed.CachedKeys(k, time.Minute)} }, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, keys := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), typed.MemoryKeys()
				_, err := keys.Key(t.Context(), "7")
				require.NoError(t, err)
				start := time.Now()

				require.NoError(t, paymentEvents.Personal(tt.wrap(keys)).Erase(t.Context(), "7", client, "erasure-7", payerForgotten{"7"}))

				_, hasKey, err := keys.Find(t.Context(), "7")
				require.NoError(t, err)
				require.False(t, hasKey)
				e, err := client.LastEvent(t.Context(), "erasure-7")
				require.NoError(t, err)
				require.WithinDuration(t, start.Add(tt.wait), e.Event.Created, time.Second)
			})
		})
	}
}

func TestEraseFindsAUUIDInEachSpelling(t *testing.T) {
	id := uuid.MustParse("abcdef00-0000-4000-8000-000000000007")
	for _, spelling := range []string{strings.ToUpper(id.String()), id.URN(), "{" + id.String() + "}", hex.EncodeToString(id[:])} {
		synctest.Test(t, func(t *testing.T) {
			client, keys := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), typed.MemoryKeys()
			people := []string{id.String(), spelling} // a field of the type uuid.UUID, and a string
			for _, person := range people {
				_, err := keys.Key(t.Context(), person)
				require.NoError(t, err)
			}
			events, start := paymentEvents.Personal(typed.CachedKeys(keys, time.Minute)), time.Now()

			require.NoError(t, events.Erase(t.Context(), spelling, client, "erasure-7", payerForgotten{spelling}))

			require.WithinDuration(t, start.Add(time.Minute), time.Now(), time.Second)
			for _, person := range people {
				_, hasKey, err := keys.Find(t.Context(), person)
				require.NoError(t, err)
				require.False(t, hasKey, "%s after erasing %s", person, spelling)
			}
		})
	}
}

func TestEraseLeavesTheKeyOfAUUIDThatIsOnlyPartOfTheID(t *testing.T) {
	client, keys, other := eventstoretest.Run(t).Client(t), typed.MemoryKeys(), uuid.NewString()
	_, err := keys.Key(t.Context(), other)
	require.NoError(t, err)

	for _, person := range []string{"north/" + other, "a" + other + "1"} { // uuid.Parse accepts the second
		require.NoError(t, paymentEvents.Personal(keys).Erase(t.Context(), person, client, "erasure-7", payerForgotten{person}))
	}

	_, hasKey, err := keys.Find(t.Context(), other)
	require.NoError(t, err)
	require.True(t, hasKey)
}

func TestTheStoredFormOfAnErasure(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	for range 2 {
		require.NoError(t, paymentEvents.Personal(typed.MemoryKeys()).Erase(t.Context(), "7", client, "erasure-7", payerForgotten{"7"}))
	}

	e, err := client.LastEvent(t.Context(), "erasure-7")
	require.NoError(t, err)
	require.JSONEq(t, `{"typedErasure":"7"}`, string(e.Event.Metadata))
}

func TestEraseRefusesWhatItCannotFinishBeforeItErases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, keys := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), typed.MemoryKeys()
		_, err := keys.Key(t.Context(), "7")
		require.NoError(t, err)
		events := paymentEvents.Personal(meteredKeys{typed.CachedKeys(keys, time.Minute)})
		short, cancel := context.WithTimeout(t.Context(), 59*time.Second)
		defer cancel()

		for cause, err := range map[string]error{
			"the context ends before": events.Erase(short, "7", client, "erasure-7", payerForgotten{"7"}),
			"has personal fields":     events.Erase(t.Context(), "7", client, "erasure-7", namedPayment{Customer: "7"}),
			"not in the registry":     events.Erase(t.Context(), "7", client, "erasure-7", "text"),
			"a client and a stream":   events.Erase(t.Context(), "7", client, "", payerForgotten{"7"}),
			"has no keys":             paymentEvents.Erase(t.Context(), "7", client, "erasure-7", payerForgotten{"7"}),
		} {
			require.ErrorIs(t, err, eventstore.ErrArgument, cause)
			require.ErrorContains(t, err, cause)
		}

		_, hasKey, err := keys.Find(t.Context(), "7")
		require.NoError(t, err)
		require.True(t, hasKey)
	})
}

func TestAStoppedErasureIsFinishedByItsRepeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		events := paymentEvents.Personal(typed.CachedKeys(typed.MemoryKeys(), time.Minute))
		ctx, stop := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, stop)

		require.ErrorIs(t, events.Erase(ctx, "7", client, "erasure-7", payerForgotten{"7"}), context.Canceled)
		require.NoError(t, events.Erase(t.Context(), "7", client, "erasure-7", payerForgotten{"7"}))

		e, err := client.LastEvent(t.Context(), "erasure-7")
		require.NoError(t, err)
		require.Zero(t, e.Event.Number)
	})
}

func TestEraseAppendsNothingBehindATombstone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, keys := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), typed.MemoryKeys()
		events := paymentEvents.Personal(keys)
		closed := append(events.Encode(namedPayment{Customer: "7", Name: "Ann"}), eventstore.EventData{Type: tombstone.Type})
		_, err := client.Append(t.Context(), "payer-7", eventstore.NoStream, closed)
		require.NoError(t, err)

		err = events.Erase(t.Context(), "7", client, "payer-7", payerForgotten{"7"})

		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, `"payer-7" is deleted`)
		last, err := client.LastEvent(t.Context(), "payer-7")
		require.NoError(t, err)
		require.Equal(t, tombstone.Type, last.Event.Type)
		_, hasKey, err := keys.Find(t.Context(), "7")
		require.NoError(t, err)
		require.False(t, hasKey)
	})
}
