package pgxstore

import (
	"context"
	"reflect"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// connections is where a transaction gets its connection.
type connections interface {
	acquire(ctx context.Context) (*pgxpool.Conn, error)
	release(ctx context.Context, conn *pgxpool.Conn)
}

// pooled hands out any connection of a pool.
type pooled struct{ pool *pgxpool.Pool }

func (p pooled) acquire(ctx context.Context) (*pgxpool.Conn, error) { return p.pool.Acquire(ctx) }

func (p pooled) release(_ context.Context, conn *pgxpool.Conn) { release(p.pool, conn) }

// release returns a connection to its pool, or removes it from there if it is closed.
func release(pool *pgxpool.Pool, conn *pgxpool.Conn) {
	if !conn.Conn().IsClosed() {
		conn.Release()
		return
	}
	closed := conn.Hijack() // otherwise it keeps its place in the pool while pgx waits for the server to close it
	hook := pool.Config().BeforeClose
	if hook != nil { // the pool no longer calls it, and the application may keep something for each connection
		hook(closed)
	}
}

// canCopy reports whether pgxpool.NewWithConfig accepts the configuration of a pool. It panics for a pool of pgxpool.New2.
// This package can name neither that function nor its options, because it also compiles with pgx 5.13.
func canCopy(pool *pgxpool.Pool) bool {
	options := reflect.ValueOf(pool.Config()).Elem().FieldByName("New2Options")
	return !options.IsValid() || options.IsZero()
}

// fresh hands out connections of a pool that have no prepared statements yet which could be outdated, and closes them after use.
// It stands in for a private pool where the store cannot make one.
type fresh struct{ pool *pgxpool.Pool }

// acquire makes the pool open a connection. If other callers are waiting, one of them may get it, and the store gets an old
// one, on which a good event would fail again. So acquire closes old ones, at worst as many as the pool can have.
func (f fresh) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	began := time.Now()
	stopHolding := f.holdIdle(ctx)
	defer stopHolding()
	for range f.pool.Stat().MaxConns() {
		conn, err := f.pool.Acquire(ctx)
		if err != nil || isFresh(ctx, conn.Conn(), began) {
			return conn, err
		}
		f.release(ctx, conn)
	}
	return f.pool.Acquire(ctx)
}

// release closes the connection, because behind a pooler it has lost the statements that the application prepares by name.
func (f fresh) release(ctx context.Context, conn *pgxpool.Conn) {
	_ = conn.Conn().Close(ctx)
	release(f.pool, conn)
}

// holdTime limits holdIdle. Another caller may take the free place in the pool and then wait for a second connection, while
// the store waits for that place.
const holdTime = time.Second

// holdIdle takes the idle connections, so that the pool has to open one for the next caller. If the pool has no room for
// that, it closes one of them.
func (f fresh) holdIdle(ctx context.Context) (stop func()) {
	idle := f.pool.AcquireAllIdle(ctx)
	stat := f.pool.Stat()
	if len(idle) > 0 && stat.TotalConns() >= stat.MaxConns() {
		f.release(ctx, idle[0])
		idle = idle[1:]
	}
	giveBack := sync.OnceFunc(func() {
		for _, conn := range idle {
			conn.Release()
		}
	})
	limit := time.AfterFunc(holdTime, giveBack)
	return func() {
		limit.Stop()
		giveBack()
	}
}

// isFresh reports whether a connection answers, and has prepared no statement before since. It asks the server, because pgx
// tells neither the age of a connection nor what the application has prepared on it. Any connection to a pooler is good
// enough; see withoutPoolersStatements.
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
