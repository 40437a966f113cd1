package typed_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// slowKeys takes three seconds to find a key.
type slowKeys struct{ typed.Keys }

func (k slowKeys) Find(ctx context.Context, person string) (typed.Key, bool, error) {
	select {
	case <-time.After(3 * time.Second):
		return k.Keys.Find(ctx, person)
	case <-ctx.Done():
		return typed.Key{}, false, ctx.Err()
	}
}

// The source has passed the event in hand, so a cancel must not lose it.
func TestACancelDuringAKeyLookup(t *testing.T) {
	for _, tt := range []struct {
		deadline, took time.Duration
		names          []string
		err            error
	}{
		{time.Hour, 4 * time.Second, []string{"Ann"}, context.Canceled},
		{2 * time.Second, 2 * time.Second, nil, context.DeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			keys := typed.StreamKeys(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), "person")
			sealed := sealedWith(t, keys)
			endless := func(yield func(eventstore.ResolvedEvent, error) bool) {
				for yield(sealed, nil) {
				}
			}

			ctx, cancel := context.WithTimeout(t.Context(), tt.deadline)
			time.AfterFunc(time.Second, cancel)
			began := time.Now()
			var names []string
			var last error
			for e, err := range typed.Events(customerEvents.Personal(slowKeys{keys}).WithContext(ctx), endless) {
				last = err
				if err == nil {
					names = append(names, e.Value.(registered).Name)
				}
			}
			require.Equal(t, tt.names, names)
			require.ErrorIs(t, last, tt.err)
			require.Equal(t, tt.took, time.Since(began))
		})
	}
}
