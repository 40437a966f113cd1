package eventsrc_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// After a faulty Evolve was corrected, Refresh replaces all that it has stored.
func TestRefreshReplacesFaultyValues(t *testing.T) {
	more := typed.NewRegistry[AccountEvent](
		typed.JSON[Opened]("account-opened"), typed.JSON[Deposited]("money-deposited"), typed.JSON[Withdrawn]("money-withdrawn"),
		typed.JSON[*Withdrawn]("account-closed"),
	)
	for _, test := range []struct {
		name  string
		epoch bool // the faulty view has one
		then  func(t *testing.T, storage eventsrc.Storage, cfg accountConfig, totals accountView)
	}{
		{"an older snapshot", false, func(t *testing.T, storage eventsrc.Storage, cfg accountConfig, _ accountView) {
			t.Helper()
			_, accounts := newAccounts(storage, cfg)
			then, err := accounts.At(t.Context(), "7", 3)
			require.NoError(t, err)
			require.Equal(t, int64(4), then.Value.Cents)
		}},
		// The new event type makes the snapshot unusable, and only the epoch is left.
		{"an epoch that is needed later", true, func(t *testing.T, storage eventsrc.Storage, cfg accountConfig, totals accountView) {
			t.Helper()
			requireEpoch(t, 5, totals)
			requireBalance(t, 6, eventsrc.NewView(eventsrc.NewStream(storage, "account", more), cfg))
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			storage := eventsrc.Memory()
			cfg := accountConfig{Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 2, Evolve: double}
			accounts, _ := accountsAndTotals(storage, cfg, cfg)
			for range 6 {
				deposit(t, accounts, 1)
			}
			if test.epoch {
				requireEpoch(t, 0, accounts)
			}

			cfg.Evolve = evolve
			accounts, totals := accountsAndTotals(storage, cfg, cfg)
			requireBalance(t, 12, accounts)
			now, err := accounts.Refresh(t.Context(), "7")
			require.NoError(t, err)
			require.Equal(t, int64(6), now.Value.Cents)
			test.then(t, storage, cfg, totals)
		})
	}
}

// During an update, an old program skips the events of a new type. The new programs must not use its snapshots.
func TestSnapshotsOfAProgramWithFewerEventTypesAreNotUsed(t *testing.T) {
	storage, cfg := eventsrc.Memory(), accountConfig{Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 2, Evolve: evolve}
	fewer := typed.NewRegistry[AccountEvent](typed.JSON[Deposited]("money-deposited")).Skip(nil)
	old := eventsrc.NewView(eventsrc.NewStream(storage, "account", fewer), cfg)
	_, accounts := newAccounts(storage, cfg)
	deposit(t, accounts, 10)
	_, err := accounts.Update(t.Context(), "7", withdraw(4))
	require.NoError(t, err)
	deposit(t, old, 2)
	requireBalance(t, 12, old)
	_, accounts = newAccounts(storage, cfg)
	requireBalance(t, 8, accounts)
}

// Duration has the same name and the same JSON as time.Duration.
type Duration int64

// Two packages have a type with the same name, and compute other values.
func TestTypesOfTwoPackagesDoNotShareSnapshots(t *testing.T) {
	storage, snapshots := eventsrc.Memory(), eventsrc.MemorySnapshots()
	seconds := eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), eventsrc.ViewConfig[AccountEvent, time.Duration]{
		Snapshots: snapshots, SnapshotEvery: 1, Evolve: func(d time.Duration, _ accountEvent) time.Duration { return d + time.Second },
	})
	deposit(t, seconds, 3)
	counts := eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), eventsrc.ViewConfig[AccountEvent, Duration]{
		Snapshots: snapshots, Evolve: func(d Duration, _ accountEvent) Duration { return d + 1 },
	})
	now, err := counts.Get(t.Context(), "7")
	require.NoError(t, err)
	require.Equal(t, Duration(3), now.Value)
}
