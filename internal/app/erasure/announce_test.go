package erasure

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

var markedMetadata = []byte(`{"typedErasure":"7"}`)

// cachedValue returns the expiry of a value that was just computed from a cached key.
func cachedValue(find Find) *Expiry {
	BeginCaching()
	_, trace := Begin(context.Background())
	trace.AddKey(Key{Person: "7"}, &Expiry{Until: time.Now().Add(time.Hour), Erasures: new(atomic.Int64), ReadAt: Now()}, find)
	return trace.Expiry()
}

func TestAnEventEndsTheValuesOnce(t *testing.T) {
	before, id := cachedValue(nil), uuid.New()
	Notice(uuid.New(), []byte(`{"cause":{"typedErasure":"7"}}`))
	require.False(t, before.IsOver())

	Notice(id, markedMetadata)
	after := cachedValue(nil)
	Notice(id, markedMetadata)

	require.True(t, before.IsOver())
	require.False(t, after.IsOver())
}

func TestTheMemoryOfEventsIsBounded(t *testing.T) {
	BeginCaching()
	for len(noticed.ids) < maxNoticed {
		Notice(uuid.New(), markedMetadata)
	}
	value := cachedValue(nil)

	Notice(uuid.New(), markedMetadata)

	require.Len(t, noticed.ids, 1)
	require.True(t, value.IsOver())
}

func TestAValueWithStaleKeysIsUsableWhileTheyExist(t *testing.T) {
	var failure error
	finds, isStored := 0, true
	value := cachedValue(func(context.Context) (bool, error) {
		finds++
		return isStored, failure
	})
	require.True(t, value.IsUsable(t.Context()))
	require.Zero(t, finds)

	require.True(t, value.IsUsable(Unannounced(t.Context())))
	require.Equal(t, 1, finds)

	failure = errors.New("the key store is down")
	require.False(t, value.IsUsable(Unannounced(t.Context())))

	failure = nil
	isStored = false
	require.True(t, value.IsUsable(t.Context()), "the process knows of no erasure")
	Announce()
	require.False(t, value.IsUsable(t.Context()))
	require.True(t, (*Expiry)(nil).IsUsable(t.Context()))
}
