package atomicstore_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

func TestArguments(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		client := srv.Client(t)
		for want, cfg := range map[string]atomicstore.Config[LotEvent]{
			`Category: invalid argument: want a name without "-" that does not begin with "$", got ""`: {Events: lotEvents},
			`got "a-b"`:      {Events: lotEvents, Category: "a-b"},
			`got "$a"`:       {Events: lotEvents, Category: "$a"},
			`Events is nil`:  {Category: "lot"},
			`got -1s`:        {Category: "lot", Events: lotEvents, Timeout: -time.Second},
			`Queue must`:     {Category: "lot", Events: lotEvents, Queue: -1},
			`CacheSize must`: {Category: "lot", Events: lotEvents, CacheSize: -1},
		} {
			_, err := atomicstore.New(client, cfg)
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, want)
		}
		_, err := atomicstore.New(nil, atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents})
		require.ErrorContains(t, err, "the client is nil")

		s := open(t, srv)
		_, err = s.StoreIfValid(t.Context(), "", BidPlaced{1}, accept)
		require.ErrorContains(t, err, "the scope is empty")
		_, err = s.StoreAllIfValid(t.Context(), "1", nil, accept)
		require.ErrorContains(t, err, "there is no event to store")
		_, err = s.Events(t.Context(), "")
		require.ErrorContains(t, err, "the scope is empty")
		_, err = s.StoreIfValid(t.Context(), "1", unknownEvent{}, accept)
		require.ErrorIs(t, err, typed.ErrUnknownType)
		_, err = s.StoreIfValid(t.Context(), "1", BidPlaced{1}, accept, atomicstore.RequestID(""))
		require.ErrorContains(t, err, "RequestID")
		require.Empty(t, s.Scopes())
	})
}

// Another program has stored an event of a type that the store does not know.
func TestAnEventThatCannotBeDecoded(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv)
		place(t, s, "1", 1)
		_, err := srv.Client(t).AppendOne(t.Context(), "lot-1", eventstore.Any, eventstore.EventData{Type: "sold", Metadata: []byte("atomicStoreRequest")})
		require.NoError(t, err)
		_, err = s.StoreIfValid(t.Context(), "1", BidPlaced{2}, accept)
		require.ErrorIs(t, err, typed.ErrUnknownType)
		require.ErrorContains(t, err, "1@lot-1")

		var seen past
		s = open(t, srv, func(cfg *atomicstore.Config[LotEvent]) { cfg.Events = lotEvents.Keep() })
		_, err = s.StoreIfValid(t.Context(), "1", BidPlaced{2}, func(_ context.Context, past past) error {
			seen = past
			return nil
		})
		require.NoError(t, err)
		require.Len(t, seen, 2)
		require.ErrorIs(t, seen[1].Err, typed.ErrUnknownType)
	})
}

type unknownEvent struct{}

func (unknownEvent) lotEvent() {}

// An event whose encoding cannot be read back would make all later requests of its scope fail.
func TestAnEventThatCannotBeReadBackIsNotStored(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := open(t, srv, func(cfg *atomicstore.Config[LotEvent]) {
			cfg.Events = typed.NewRegistry[LotEvent](typed.Encoded("bid-placed",
				func(BidPlaced) ([]byte, error) { return nil, nil },
				func([]byte) (b BidPlaced, err error) { return b, errors.New("no data") }))
		})
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, accept)
		require.ErrorContains(t, err, "the new event cannot be decoded again (fix its encoding)")
		requireBids(t, s, "1")
	})
}
