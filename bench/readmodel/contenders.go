package main

import (
	"context"
	"database/sql"
	"log/slog"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend/orders"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

const (
	handLoop     = "hand-batch"
	officialLoop = "official"
	queued       = "pgxstore"
	handCopy     = "hand-copy"
	batchCopy    = "txbatch-copy"
	unqueued     = "sqlstore"
)

var contenders = []string{handLoop, officialLoop, queued, handCopy, batchCopy, unqueued}

var warnings = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))

// connect prepares a contender that is part of this program. The end of its process closes the connections.
func connect(ctx context.Context, t orders.Task) (orders.CatchUp, error) {
	client, err := eventstore.Connect(ctx, t.Server, eventstore.WithLogger(warnings))
	if err != nil {
		return nil, err
	}
	if t.Contender == handLoop || t.Contender == handCopy {
		loop := batchByHand
		if t.Contender == handCopy {
			loop = copyByHand
		}
		conn, err := pgx.Connect(ctx, t.Database)
		return func(ctx context.Context) error { return loop(ctx, client, conn) }, err
	}
	var l *listener.Listener
	l, _, err = newListener(ctx, client, t, listener.Config{OnCaughtUp: func(context.Context) { l.Stop() }})
	if err != nil {
		return nil, err
	}
	return l.Run, nil
}

// newListener returns the listener of a contender, with the default settings unless cfg has others.
func newListener(ctx context.Context, client *eventstore.Client, t orders.Task, cfg listener.Config) (l *listener.Listener, disconnect func(), err error) {
	cfg.Name, cfg.Stream, cfg.Where = "orders", eventstore.AllStreams, eventstore.StreamPrefix(orders.Prefix)
	if t.Contender == unqueued {
		return newSQLListener(ctx, client, t.Database, cfg)
	}
	pool, err := pgxpool.New(ctx, t.Database)
	if err != nil {
		return nil, nil, err
	}
	if err := pgxstore.CreateTable(ctx, pool, "checkpoints"); err != nil {
		return nil, nil, err
	}
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	if err != nil {
		return nil, nil, err
	}
	if t.Contender == batchCopy {
		l, err = listener.NewTxBatch(client, cfg, store, copyEvents)
	} else {
		l, err = listener.NewTx(client, cfg, store, queueEvent)
	}
	return l, pool.Close, err
}

func newSQLListener(ctx context.Context, client *eventstore.Client, source string, cfg listener.Config) (*listener.Listener, func(), error) {
	db, err := sql.Open("pgx", source)
	if err != nil {
		return nil, nil, err
	}
	if err := sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints"); err != nil {
		return nil, nil, err
	}
	store, err := sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")
	if err != nil {
		return nil, nil, err
	}
	l, err := listener.NewTx(client, cfg, store, execEvent)
	return l, func() { _ = db.Close() }, err
}

func queueEvent(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
	statement, args, err := orders.Statement(e.Event.Stream, e.Event.Type, e.Event.Data)
	if err != nil {
		return err
	}
	tx.Queue(statement, args...)
	return nil
}

func execEvent(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error {
	statement, args, err := orders.Statement(e.Event.Stream, e.Event.Type, e.Event.Data)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, statement, args...)
	return err
}

func copyEvents(ctx context.Context, tx *pgxstore.Tx, batch []eventstore.ResolvedEvent) error {
	rows := pgx.CopyFromSlice(len(batch), func(i int) ([]any, error) { return historyRow(batch[i]) })
	_, err := tx.CopyFrom(ctx, historyTable, historyColumns, rows)
	return err
}
