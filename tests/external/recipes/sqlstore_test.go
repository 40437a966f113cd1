package recipes

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The code of how-to/own-tables.md adds each item once, also across a restart.
func TestACheckpointThroughDatabaseSQL(t *testing.T) {
	f := newFixture(t)
	f.exec(t, "DROP TABLE checkpoints")
	runUntilTotal := func(want int64) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		ended := make(chan error, 1)
		go func() { ended <- runOrderTotals(ctx, f.client, f.source) }()

		require.EventuallyWithT(t, func(c *assert.CollectT) {
			var cents int64
			require.NoError(c, f.pool.QueryRow(ctx, `SELECT cents FROM order_totals WHERE id = '3'`).Scan(&cents))
			require.Equal(c, want, cents)
		}, hangTimeout, 10*time.Millisecond)
		stop()
		require.NoError(t, <-ended)
	}

	runUntilTotal(5)
	f.append(t, "3", ItemAdded{100})
	runUntilTotal(105)
}
