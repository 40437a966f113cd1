package saga

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	embedded "github.com/goeventstore/eventstore/server"
)

// onDisk runs f with a server, and a function that makes a backup of it. The result of that function starts a server from
// the backup.
func onDisk(t *testing.T, f func(t *testing.T, w *world, backUp func() (restore func() *world))) {
	t.Helper()
	original, backup := t.TempDir(), t.TempDir()

	onTCP(t, func(t *testing.T, w *world) {
		f(t, w, func() func() *world {
			synctest.Wait() // the server is not writing
			require.NoError(t, os.CopyFS(backup, os.DirFS(original)))
			return func() *world { return newWorld(t, eventstoretest.WithServer(embedded.Config{DB: backup})) }
		})
	}, eventstoretest.WithServer(embedded.Config{DB: original}))
}

func TestASagaContinuesOnARestoredBackup(t *testing.T) {
	onDisk(t, func(_ *testing.T, old *world, backUp func() func() *world) {
		r := old.start(settlement)
		due := old.setDue("canceled later", 3*time.Minute)
		old.win("kept")
		restore := backUp()
		old.add("lot-canceled later", set{})
		old.win("lost")
		r.stop()

		w := restore()
		w.start(settlement)
		w.win("after")
		time.Sleep(3 * time.Minute)

		w.requireExpired("canceled later", due)
		w.requireTypes("mail-kept", "mailed")
		w.requireTypes("mail-lost", "")
		w.requireTypes("mail-after", "mailed")
	})
}

func TestAReplicaThatRunsThroughARestoreLosesNoDeadline(t *testing.T) {
	// With a pause, the list has records that the backup lacks. With many events, the new log soon is as long as the old.
	for _, pause := range []time.Duration{time.Millisecond, 5 * time.Second} {
		for _, count := range []int{1, 100} {
			t.Run(fmt.Sprint(pause, " ", count), func(t *testing.T) {
				onDisk(t, func(t *testing.T, old *world, backUp func() func() *world) {
					var current atomic.Pointer[world]
					current.Store(old)
					dial := eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
						return current.Load().srv.Dial(ctx, network, addr)
					})

					r := old.newReplica(events, dial).declare(Config{}, expiry).start()
					due := old.setDue("1", 5*time.Minute)
					time.Sleep(5*time.Second + 990*time.Millisecond)
					restore := backUp()
					old.add("lot-1", set{})
					time.Sleep(pause)

					w := restore()
					w.add("scratch", slices.Repeat([]any{bid{}}, count)...)
					current.Store(w)
					old.srv.Cut()
					time.Sleep(2 * time.Minute)
					require.ErrorIs(t, r.end(), eventstore.ErrHistoryChanged)
					require.ErrorContains(t, r.end(), "start the program again")

					w.start(expiry)
					time.Sleep(3 * time.Minute)
					w.requireExpired("1", due)
				})
			})
		}
	}
}
