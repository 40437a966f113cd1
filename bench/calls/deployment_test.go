package calls

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

// BenchmarkFirstCommand measures the first command of a new process for a long aggregate that has a snapshot.
func BenchmarkFirstCommand(b *testing.B) {
	for _, events := range []int{1_000, 100_000} {
		for _, after := range []string{"restart", "deployment"} {
			b.Run(fmt.Sprintf("events=%d/%s", events, after), func(b *testing.B) {
				client := startServer(b, 0)()
				storage := eventsrc.On(client)
				seed(b, client, "7", events)

				snapshots := eventsrc.SnapshotsOn(client)
				if after == "deployment" {
					snapshots = ofEarlierBuild{snapshots}
				}
				_, err := newAccounts(storage, snapshots).Refresh(b.Context(), "7")
				require.NoError(b, err)

				for b.Loop() {
					require.NoError(b, deposit(b.Context(), newAccounts(storage, snapshots), "7"))
				}
			})
		}
	}
}

// ofEarlierBuild stores each snapshot as if another executable had made it.
type ofEarlierBuild struct{ eventsrc.SnapshotStorage }

func (s ofEarlierBuild) Store(ctx context.Context, name string, snapshot eventsrc.Snapshot, keep int) error {
	snapshot.Version = strings.Replace(snapshot.Version, "+", "+earlier", 1)
	return s.SnapshotStorage.Store(ctx, name, snapshot, keep)
}
