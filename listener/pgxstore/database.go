package pgxstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore/internal/base/sqltx"
)

// database is the driver of package table for pgx.
type database struct {
	pool  *pgxpool.Pool
	types parameterTypes
}

func (*database) IsSQLite() bool { return false }

func (d *database) MaxConnections() int { return int(d.pool.Stat().MaxConns()) }

func (*database) Exec(_ context.Context, tx *Tx, statement string, args ...any) error {
	tx.Queue(statement, args...)
	return nil
}

func (*database) QueryRow(_ context.Context, tx *Tx, query string, args []any, into ...any) error {
	return tx.queue.queryRow(query, args, into)
}

func (d *database) Do(ctx context.Context, f func(*Tx) error) error {
	err := d.once(ctx, f)
	if sqltx.IsMisplaced(err) || sqltx.MayBeOutdated(err) {
		d.types.forget()
		err = d.once(ctx, func(tx *Tx) error {
			if err := tx.Conn().DeallocateAll(ctx); err != nil {
				return err
			}
			return f(tx)
		})
	}
	if sqltx.IsReadOnly(err) || errors.Is(context.Cause(ctx), sqltx.ErrSilent) {
		d.pool.Reset() // the other connections lead to the same server
	}
	return err
}

// once runs a transaction. BEGIN travels with the first statement, and COMMIT with the last.
func (d *database) once(ctx context.Context, f func(*Tx) error) (err error) {
	conn, err := d.pool.Acquire(ctx)
	if err != nil {
		return err
	}
	q := &queue{ctx: ctx, conn: conn.Conn(), types: &d.types, prepared: make(map[string]*statement)}
	// The pipeline of pgx can watch a context too, but leaks a goroutine if its connection is lost.
	socket := q.conn.PgConn().Conn()
	stopWatching := context.AfterFunc(ctx, func() { _ = socket.SetDeadline(time.Now()) })
	defer func() { // also after a panic
		q.close()
		if !stopWatching() {
			_ = q.conn.Close(ctx)
		}
		if !q.conn.IsClosed() {
			conn.Release()
			return
		}
		conn.Hijack() // otherwise it keeps its place in the pool while pgx waits for the server to close it
		if err != nil {
			err = fmt.Errorf("%w: %w", sqltx.ErrConnectionLost, err)
		}
	}()
	q.add(`BEGIN ISOLATION LEVEL READ COMMITTED`, nil)
	err = f(&Tx{queue: q})
	if err != nil {
		return q.firstFailure(err)
	}
	q.fail(ctx.Err())
	q.add(`COMMIT`, nil)
	return q.flush()
}
