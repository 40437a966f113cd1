package sqltest

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// The clock of the database is an hour ahead when an instance acquires the lease. The instance is killed, and the clock
// is corrected. The lease then seems to last for another hour. Nobody renews it, so another instance can acquire it.
func TestALeaseEndsAlthoughTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	d := sqlite(t, usual...)
	s, db := d.store(t), d.open(t)
	const ttl = 300 * time.Millisecond
	setBack := func() {
		_, err := db.ExecContext(t.Context(), `UPDATE checkpoints SET expires = expires + 3600000`)
		require.NoError(t, err)
	}
	// With such a short lease the store gives up on the database after a second, which a busy machine can exceed.
	acquire := func(ctx context.Context, store listener.Leaser, owner string) (listener.Lease, error) {
		for ctx.Err() == nil {
			l, err := store.Acquire(ctx, "a", owner, ttl)
			if err == nil {
				return l, nil
			}
			t.Log(err)
		}
		return nil, ctx.Err()
	}
	ctx, stop := context.WithTimeout(t.Context(), time.Minute) // much less than the hour
	defer stop()
	_, err := acquire(ctx, s, "killed")
	require.NoError(t, err)
	setBack()
	began := time.Now()
	l, err := acquire(ctx, s, "next")
	require.NoError(t, err)
	require.Greater(t, time.Since(began), ttl)

	// The next owner is alive, and keeps its lease. It may lose the lease only if a busy machine delays a renewal.
	third := d.store(t)
	renewed := time.Now()
	require.NoError(t, l.Renew(t.Context()))
	setBack()
	short, cancel := context.WithTimeout(t.Context(), 3*ttl)
	defer cancel()
	refused := make(chan error, 1)
	go func() {
		_, err := acquire(short, third, "another")
		refused <- err
	}()
	for ticker := time.NewTicker(ttl / 5); len(refused) == 0; <-ticker.C {
		requested := time.Now()
		if err := l.Renew(t.Context()); err != nil {
			require.ErrorIs(t, err, listener.ErrFenced)
			break
		}
		renewed = requested
	}
	if err := <-refused; err != nil {
		require.ErrorIs(t, err, context.DeadlineExceeded)
		return
	}
	require.Greater(t, time.Since(renewed), ttl-2*time.Millisecond, "the lease was renewed in time") // the store rounds to milliseconds
}

// SQLite waits up to its busy_timeout and ignores the context of the caller. The store must not do that.
func TestSQLiteCallsEndWithTheirContext(t *testing.T) {
	d := sqlite(t, "busy_timeout(60000)", "journal_mode(wal)", "synchronous(off)")
	s, other := d.store(t), d.store(t)
	l, err := s.Acquire(t.Context(), "a", "me", time.Minute)
	require.NoError(t, err)
	require.NoError(t, other.InTx(t.Context(), "b", func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		began := time.Now()
		require.ErrorIs(t, l.Renew(short), context.DeadlineExceeded)
		require.Less(t, time.Since(began), time.Minute, "the call has waited for the busy_timeout")
		return eventstore.After(1), nil
	}))
	var timeout int
	require.NoError(t, d.open(t).QueryRowContext(t.Context(), `PRAGMA busy_timeout`).Scan(&timeout))
	require.Equal(t, 60000, timeout)
}
