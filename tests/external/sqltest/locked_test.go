package sqltest

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

// A forgotten transaction stops both replicas. The first lock also blocks their reads, and the others only their writes.
func TestALockOnTheCheckpointsIsNamedInTheLog(t *testing.T) {
	t.Parallel()
	for name, statement := range map[string]string{
		"the table":  `LOCK TABLE checkpoints`,
		"its writes": `LOCK TABLE checkpoints IN EXCLUSIVE MODE`,
		"the row":    `SELECT FROM checkpoints FOR UPDATE`,
	} {
		each(t, name, bothStores, func(t *testing.T, f *fixture) {
			var log locked.Text
			cfg := shortLease()
			cfg.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
			for range 2 {
				f.follow(f.open(""), cfg, apply)
			}
			f.write(1)
			f.awaitCheckpoint()

			session := f.session()
			session(`BEGIN`)
			session(statement)
			f.write(1)
			f.await("a warning that names the lock", func() bool { return strings.Contains(log.String(), "look for a transaction that locks") })
			for _, l := range f.listeners {
				f.await("the replica to wait", func() bool { return l.Status().State == listener.StateWaiting })
			}
			require.NotContains(t, log.String(), "this is normal")
			session(`ROLLBACK`)
			require.NoError(t, f.check())
		})
	}
}
