package pgxstore

import (
	"context"
	"reflect"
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

// pooled hands out any connection of a pool.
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
	// Call BeforeClose ourselves. The pool skips it for a hijacked connection, but the application may need to clean
	// up.
	if hook != nil {
		hook(closed)
	}
}

// canCopy reports whether we can pass the pool's configuration to pgxpool.NewWithConfig, which panics if the pool was
// created by pgxpool.New2. We detect such a pool by reflection, because this package must also compile with pgx 5.13,
// which has neither New2 nor its options.
func canCopy(pool *pgxpool.Pool) bool {
	options := reflect.ValueOf(pool.Config()).Elem().FieldByName("New2Options")
	return !options.IsValid() || options.IsZero()
}

// fresh hands out connections that have no old prepared statements, because those may be outdated. It takes the
// connections from the application's pool, and closes them after use. We use it if we cannot create a private pool.
type fresh struct{ pool *pgxpool.Pool }

// acquire makes the pool open a new connection, and returns it. Another waiting caller may get the new connection
// first. We then get an old one, whose outdated statements would make a good event fail again. So acquire closes each
// old connection that it gets and tries again, up to MaxConns times.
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

// release closes the connection instead of reusing it. Behind a pooler such as PgBouncer, we may have deallocated its
// prepared statements, including the named ones that the application relies on.
func (f fresh) release(ctx context.Context, conn *pgxpool.Conn) {
	_ = conn.Conn().Close(ctx)
	release(f.pool, conn)
}

// holdTime is how long holdIdle may keep the idle connections out of the pool. The limit prevents a deadlock: another
// caller may take the pool's only free slot and then wait for a second connection, while we wait for that slot.
const holdTime = time.Second

// holdIdle takes all idle connections, so that the pool has to open a new one for the next caller. If the pool is at
// its maximum size, holdIdle closes one of them. The others are released by stop, or after holdTime.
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

// isFresh reports whether a connection responds, and has no statement that was prepared before the given time. It asks
// the server, because pgx exposes neither the age of a connection nor what the application has prepared on it.
//
// A responding connection to a pooler such as PgBouncer always counts as fresh. We recognize one by a backend process
// ID that differs from the one announced at connect time. Its old statements do no harm, because the transaction begins
// by deallocating them (see withoutPoolersStatements).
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
