package boltstorage_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/bank"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestTheBank(t *testing.T) {
	s := storage(t)
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 10)) {
		counts, err := bank.Run(t.Context(), bank.Config{Seed: seed, Processes: []eventsrc.Storage{s, s}, Calls: 20, Slow: 5 * time.Millisecond})
		require.NoError(t, err, "SEED=%d", seed)
		require.Positive(t, counts["stored"], counts)
	}
}
