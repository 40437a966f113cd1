package sharedpages_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
	"github.com/goeventstore/eventstore/internal/testkit/busy"
)

// A page outlives the context of the reader that has asked for it. For a later reader, its answer is too old to be the end.
func TestAnAbandonedPageDoesNotHideANewStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		client := srv.Client(t, eventstore.WithDialer(busy.Distant(srv).Dial))
		cache := sharedpages.NewCache(client, "s")
		defer cache.Close()
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := cache.For(0).Read(short, eventstore.Start)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(time.Second)

		_, err = client.AppendOne(t.Context(), "s", eventstore.NoStream, eventstore.JSONEvent("first", 1))
		require.NoError(t, err)
		page, err := cache.For(1).Read(t.Context(), eventstore.Start)
		require.NoError(t, err)
		require.Len(t, page.Events, 1)
	})
}
