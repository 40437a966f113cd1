package atomicstore_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// The server accepts NoStream for a deleted stream, and continues its numbers.
func TestAResultHasTheStoredNumberAfterADeletion(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s, other, client := open(t, srv), open(t, srv), srv.Client(t)
		writeAndDelete := func(scope string) {
			place(t, other, scope, 1, 2, 3)
			_, err := client.Delete(t.Context(), "lot-"+scope, eventstore.Any)
			require.NoError(t, err)
		}

		requireBids(t, s, "before")
		writeAndDelete("before")
		result, err := s.StoreIfValid(t.Context(), "before", BidPlaced{4}, accept)
		require.NoError(t, err)
		require.EqualValues(t, 3, result.Stored[0].Event.Number)
		place(t, s, "before", 5)
		requireBids(t, open(t, srv), "before", 4, 5)

		result, err = s.StoreAllIfValid(t.Context(), "during", []LotEvent{BidPlaced{4}, BidPlaced{5}}, func(context.Context, past) error {
			writeAndDelete("during")
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, result.Stored, result.Events)
		require.Equal(t, [2]int64{3, 4}, [2]int64{result.Stored[0].Event.Number, result.Stored[1].Event.Number})
	})
}
