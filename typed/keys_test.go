package typed_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// sealedWith returns an event of the person 7 that is encrypted with these keys.
func sealedWith(t *testing.T, keys typed.Keys) eventstore.ResolvedEvent {
	t.Helper()
	d := customerEvents.Personal(keys).Encode(registered{Customer: 7, Name: "Ann"})[0]
	require.NoError(t, d.Err())
	return eventstore.ResolvedEvent{Event: &eventstore.Event{Type: d.Type, JSON: true, Data: d.Data}}
}

// With StreamKeys, only a key that was erased makes data look erased.
func TestAMissingKeyIsNotAnErasedKey(t *testing.T) {
	for name, wrap := range map[string]func(typed.Keys) typed.Keys{
		"direct":       func(k typed.Keys) typed.Keys { return k },
		"cached":       func(k typed.Keys) typed.Keys { return typed.CachedKeys(k, time.Hour) },
		"cached twice": func(k typed.Keys) typed.Keys { return typed.CachedKeys(typed.CachedKeys(k, time.Hour), time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			c := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t, eventstore.WithCredentials("admin", "changeit"))
			right, wrong := wrap(typed.StreamKeys(c, "person")), wrap(typed.StreamKeys(c, "persons"))
			e := sealedWith(t, right)
			missing := func() {
				t.Helper()
				_, err := customerEvents.Personal(wrong).Decode(e)
				require.ErrorIs(t, err, typed.ErrKeyMissing)
				require.ErrorAs(t, err, new(*typed.KeysError), "Skip does not apply")
				require.ErrorContains(t, err, `"persons-7"`)
			}
			erased := func() {
				t.Helper()
				got, err := customerEvents.Personal(wrap(typed.StreamKeys(c, "person"))).Decode(e)
				require.NoError(t, err)
				require.True(t, got.Erased)
			}
			missing()
			require.NoError(t, wrong.Erase(ctx, "7"))
			missing()
			sealedWith(t, wrong) // the person has another key there
			missing()

			require.NoError(t, right.Erase(ctx, "7"))
			erased()
			_, err := c.Scavenge(ctx)
			require.NoError(t, err)
			erased()
			sealedWith(t, right) // the person comes back
			erased()
		})
	}
}

// A scavenge keeps the last event of a deleted stream, so Erase has work to do.
func TestKeysInADeletedStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithCredentials("admin", "changeit"))
		keys := typed.StreamKeys(c, "person")
		e := sealedWith(t, keys)
		k, err := keys.Key(ctx, "7")
		require.NoError(t, err)
		_, err = c.Delete(ctx, "person-7", eventstore.Any)
		require.NoError(t, err)
		got, err := customerEvents.Personal(keys).Decode(e)
		require.NoError(t, err)
		require.True(t, got.Erased)

		require.NoError(t, keys.Erase(ctx, "7"))
		_, err = c.Scavenge(ctx)
		require.NoError(t, err)
		synctest.Wait() // servers from 5.0 on reply when the scavenge has started
		for e, err := range c.ReadAll(ctx, eventstore.Start, eventstore.RawLinks()) {
			require.NoError(t, err)
			require.NotEqual(t, k[:], e.Event.Data)
		}
	})
}

// The follower is cut off, and so does not know the key.
func TestEraseOnAFollowerErases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, nodes := t.Context(), eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		nodes.Ready()
		late := nodes.Followers()[0]
		lagging := typed.StreamKeys(nodes.ClientOf(t, late, eventstore.WithRequireLeader(false)), "person")
		current := typed.StreamKeys(nodes.ClientOf(t, nodes.Leader()), "person")
		nodes.Partition(late)
		_, err := current.Key(ctx, "7")
		require.NoError(t, err)
		require.NoError(t, lagging.Erase(ctx, "7"))
		_, found, err := current.Find(ctx, "7")
		require.NoError(t, err)
		require.False(t, found)
	})
}

// Erase either erases or fails. A leader that is cut off still answers reads, and cannot know whether there is a key.
func TestEraseOnALeaderThatIsCutOffFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		nodes.Ready()
		keys := typed.StreamKeys(nodes.ClientOf(t, nodes.Leader()), "person")
		nodes.Partition(nodes.Leader())
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		require.Error(t, keys.Erase(ctx, "7"))
	})
}

func TestAPersonThatTheKeysRefuseIsNoOutage(t *testing.T) {
	keys := &failingKeys{Keys: typed.MemoryKeys()}
	e := sealedWith(t, keys)
	keys.set(fmt.Errorf("%w: too long", eventstore.ErrArgument))
	events := customerEvents.Personal(keys)
	_, err := events.Decode(e)
	require.ErrorAs(t, err, new(*typed.DecodeError))
	for _, err := range []error{err, events.Encode(registered{Customer: 7, Name: "Ann"})[0].Err()} {
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.NotErrorIs(t, err, listener.ErrStoreUnavailable)
	}
}
