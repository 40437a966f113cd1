package eventsrc_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The server runs in this process, so the test subtracts the allocations of the three requests that the command needs.
func TestAllocColdCommandWithASnapshot(t *testing.T) {
	testenv.SkipUnderRace(t)

	const runs = 200
	ctx := t.Context()
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	storage, snapshots := eventsrc.On(client), eventsrc.SnapshotsOn(client)
	_, earlier := newAccounts(storage, accountConfig{Snapshots: snapshots})
	keys := make([]string, 2*(runs+1))
	for i := range keys {
		keys[i] = strconv.Itoa(i)
		mustDeposit(t, earlier, keys[i], 1)
		require.NoError(t, errorOf(earlier.Refresh(ctx, keys[i])))
	}

	allocationsOf := func(command func(key string) error) float64 {
		return testing.AllocsPerRun(runs, func() {
			require.NoError(t, command(keys[0]))
			keys = keys[1:]
		})
	}

	requests := allocationsOf(func(key string) error {
		for _, err := range snapshots.Snapshots(ctx, "account_Account_snapshot-"+key) {
			require.NoError(t, err)
			break
		}
		require.NoError(t, errorOf(storage.ReadPage(ctx, "account-"+key, 0, 1)))
		return errorOf(storage.Append(ctx, "account-"+key, eventstore.ExpectedVersion(0), accountEvents.Encode(Deposited{1})))
	})

	_, accounts := newAccounts(storage, accountConfig{Snapshots: snapshots})
	command := allocationsOf(func(key string) error { return errorOf(accounts.Update(ctx, key, store(Deposited{1}))) })

	t.Logf("%.0f allocations, of which the requests take %.0f", command, requests)
	require.LessOrEqual(t, command-requests, 57.0)
}
