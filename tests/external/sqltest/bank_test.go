package sqltest

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/internal/testkit/bank"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func runBank(t *testing.T, cfg bank.Config) {
	t.Helper()
	cfg.Calls, cfg.Slow = 10, 10*time.Millisecond
	counts, err := bank.Run(t.Context(), cfg)
	require.NoError(t, err, "SEED=%d", cfg.Seed)
	require.Positive(t, counts["stored"], counts)
	t.Log(counts)
}

func TestTheBankInSQLite(t *testing.T) {
	t.Parallel()
	d := someSQLite(t)
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 10)) {
		runBank(t, bank.Config{Seed: seed, Processes: []eventsrc.Storage{d.events(t), d.events(t)}})
	}
}

func TestTheBankInPostgresWithLostConnections(t *testing.T) {
	t.Parallel()
	d := postgres(t)
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 10)) {
		network := newLossy(t, d, seed)
		cfg := bank.Config{Seed: seed, Calm: func() { network.arm(false) }}
		cfg.IsFault = func(err error) bool { return !strings.Contains(err.Error(), "SQLSTATE") } // such as a deadlock
		for range 2 {
			storage, err := sqlstorage.New(t.Context(), network.open(t), d.dialect, "bank")
			require.NoError(t, err)
			cfg.Processes = append(cfg.Processes, storage)
		}
		network.arm(true)
		runBank(t, cfg)
	}
}
