package calls

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

// BenchmarkAfterAPause measures a command for a cached aggregate. After a second without one, the view first checks
// that the stream has not been deleted.
func BenchmarkAfterAPause(b *testing.B) {
	const keys = 1000

	for _, pause := range []time.Duration{0, time.Second} {
		b.Run(fmt.Sprintf("pause=%v", pause), func(b *testing.B) {
			accounts := newAccounts(eventsrc.On(startServer(b, 0)()), nil)
			for key := range keys {
				require.NoError(b, deposit(b.Context(), accounts, strconv.Itoa(key)))
			}

			for i := 0; b.Loop(); i++ {
				if i%keys == 0 {
					b.StopTimer()
					time.Sleep(pause)
					b.StartTimer()
				}
				require.NoError(b, deposit(b.Context(), accounts, strconv.Itoa(i%keys)))
			}
		})
	}
}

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
