package pgxstore

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// connections provides the connection for a transaction, and takes it back afterwards.
type connections interface {
	acquire(ctx context.Context) (*pgxpool.Conn, error)
	release(ctx context.Context, conn *pgxpool.Conn)
}

// pooled takes connections from a pool in the ordinary way, whether they are new or have been used before.
type pooled struct{ pool *pgxpool.Pool }

func (p pooled) acquire(ctx context.Context) (*pgxpool.Conn, error) { return p.pool.Acquire(ctx) }

func (p pooled) release(_ context.Context, conn *pgxpool.Conn) { release(p.pool, conn) }

// release returns a connection to its pool, or removes it from the pool if it is closed.
func release(pool *pgxpool.Pool, conn *pgxpool.Conn) {
	if !conn.Conn().IsClosed() {
		conn.Release()
		return
	}

	// Without Hijack, the connection would occupy a slot of the pool while pgx waits for the server to close it.
	closed := conn.Hijack()
	hook := pool.Config().BeforeClose
	// The pool skips BeforeClose for a hijacked connection, but the application may need it to clean up.
	if hook != nil {
		hook(closed)
	}
}

// canCopy reports whether we can pass the pool's configuration to pgxpool.NewWithConfig, which panics if the pool was
// created by pgxpool.New2.
func canCopy(pool *pgxpool.Pool) bool { return pool.Config().New2Options == nil }

// fresh gets brand-new connections from the application's pool, and closes them after use. We retry a transaction on
// one when a schema migration may have broken the prepared statements of the old connections. It is a fallback for
// pools whose configuration we cannot copy. For all others, we open a temporary pool.
type fresh struct{ pool *pgxpool.Pool }

// acquire makes the pool open a new connection, and returns it. Another goroutine may get that one first, leaving us an
// old one whose prepared statements may be stale. We then close it and try again, up to MaxConns times.
func (f fresh) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	start := time.Now()
	stopHolding := f.holdIdle(ctx)
	defer stopHolding()

	for range f.pool.Stat().MaxConns() {
		conn, err := f.pool.Acquire(ctx)
		if err != nil || isFresh(ctx, conn.Conn(), start) {
			return conn, err
		}
		f.release(ctx, conn)
	}
	return f.pool.Acquire(ctx)
}

// release closes the connection instead of letting the application reuse it. Behind a pooler such as PgBouncer, we may
// have run DEALLOCATE ALL on it, so the application's prepared statements could be missing.
func (f fresh) release(ctx context.Context, conn *pgxpool.Conn) {
	_ = conn.Conn().Close(ctx)
	release(f.pool, conn)
}

// holdTime limits how long we hoard a pool's idle connections to force it to open a new one. Without a limit we could
// deadlock: another goroutine might take the new connection, and then wait for one of ours.
const holdTime = time.Second

// holdIdle takes all idle connections, so that the pool has to open a new one for the next caller. If the pool is full,
// it closes one to make room. The rest go back when the returned function is called, or after holdTime.
func (f fresh) holdIdle(ctx context.Context) (stop func()) {
	idle := f.pool.AcquireAllIdle(ctx)
	stat := f.pool.Stat()
	if len(idle) > 0 && stat.TotalConns() >= stat.MaxConns() {
		f.release(ctx, idle[0])
		idle = idle[1:]
	}

	releaseIdle := sync.OnceFunc(func() {
		for _, conn := range idle {
			conn.Release()
		}
	})
	limit := time.AfterFunc(holdTime, releaseIdle)
	return func() {
		limit.Stop()
		releaseIdle()
	}
}

// isFresh reports whether a connection responds, and has no statements that were prepared before the given time. A
// migration may have invalidated those. It asks the server, because pgx exposes neither a connection's age nor what was
// prepared on it.
//
// Behind a pooler such as PgBouncer, it is enough that the connection responds, because our transaction begins by
// deallocating old statements. We detect a pooler by the process ID it announces, which differs from the backend's.
func isFresh(ctx context.Context, conn *pgx.Conn, since time.Time) bool {
	const query = `SELECT pg_backend_pid(),
		EXISTS (SELECT FROM pg_prepared_statements WHERE prepare_time < now() - $1::float8 * interval '1 s')`
	var session uint32
	var hasOlder bool
	err := conn.QueryRow(ctx, query, pgx.QueryExecModeExec, time.Since(since).Seconds()).Scan(&session, &hasOlder)
	if err != nil {
		return false
	}
	return !hasOlder || session != conn.PgConn().PID()
}
