package listener_test

import (
	"context"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

func TestTheLargestSaveEveryDoesNotCommitEachEventAlone(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		write(t, r.client, 0, 200)
		transactions := make(map[*txData]bool)
		count := func(_ context.Context, tx *txData, _ eventstore.ResolvedEvent) error {
			transactions[tx] = true
			return nil
		}

		status := r.follow(listener.Config{SaveEvery: math.MaxInt}, count)
		require.EqualValues(t, 200, status.Handled)
		require.Less(t, len(transactions), 10)
	})
}
