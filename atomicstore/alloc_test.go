package atomicstore_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The server runs in this process, so the test subtracts the allocations of a loop that makes the same requests.
func TestAllocRequestOnANewScope(t *testing.T) {
	testenv.SkipUnderRace(t)

	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	client, s := srv.Client(t), open(t, srv)
	scope := 1000
	allocationsOf := func(request func(scope string) error) float64 {
		return testing.AllocsPerRun(200, func() {
			scope++
			require.NoError(t, request(strconv.Itoa(scope)))
		})
	}

	loop := allocationsOf(func(scope string) error { return plainLoop(t.Context(), client, "lot-"+scope) })
	store := allocationsOf(func(scope string) error {
		_, err := s.StoreIfValid(t.Context(), scope, BidPlaced{1}, accept)
		return err
	})

	t.Logf("%.0f allocations, and %.0f in a plain loop", store, loop)
	require.LessOrEqual(t, store-loop, 23.0)
}
