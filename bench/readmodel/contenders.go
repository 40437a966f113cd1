package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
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
	"github.com/goeventstore/eventstore/typed"
)

const (
	handLoop     = "hand-batch"
	officialLoop = "official"
	queued       = "pgxstore"
	counted      = "queue-one"
	handCopy     = "hand-copy"
	batchCopy    = "txbatch-copy"
	unqueued     = "sqlstore"

	saving             = "save-pgx"
	savingWithSQL      = "save-sql"
	savingFewer        = "save-pgx-tenth"
	savingFewerWithSQL = "save-sql-tenth"

	queuedInParts      = "parts-queue"
	reading            = "select"
	readingInParts     = "parts-select"
	readingInProcesses = "3-processes"
)

// setups has what differs from one process that gets all events and has no partitions.
var setups = map[string]struct {
	partitions, moreProcesses int
	share                     int // it gets so many times fewer events
	reads                     bool
	saves                     bool // it loads, changes and saves the rows of a batch
	usesSQL                   bool
}{
	unqueued:           {share: 50, usesSQL: true},
	saving:             {saves: true},
	savingWithSQL:      {saves: true, usesSQL: true},
	savingFewer:        {share: 10, saves: true},
	savingFewerWithSQL: {share: 10, saves: true, usesSQL: true},
	queuedInParts:      {partitions: 8},
	reading:            {share: 50, reads: true},
	readingInParts:     {partitions: 8, share: 5, reads: true},
	readingInProcesses: {partitions: 8, moreProcesses: 2, share: 5, reads: true},
}

var contenders = []string{
	handLoop, officialLoop, queued, counted, handCopy, batchCopy, unqueued, saving, savingWithSQL, savingFewer, savingFewerWithSQL,
	queuedInParts, reading, readingInParts, readingInProcesses,
}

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
	var cfg listener.Config
	isAlone := setups[t.Contender].moreProcesses == 0
	if isAlone {
		cfg.OnCaughtUp = func(context.Context) { l.Stop() }
	}
	l, _, err = newListener(ctx, client, t, cfg)
	if err != nil {
		return nil, err
	}
	if isAlone {
		return l.Run, nil
	}
	return func(ctx context.Context) error { return runUntilCaughtUp(ctx, l) }, nil
}

// runUntilCaughtUp also waits for the partitions of other processes.
func runUntilCaughtUp(ctx context.Context, l *listener.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() {
		err := l.Run(ctx)
		cancel()
		ended <- err
	}()
	err := l.CatchUp(ctx)
	cancel()
	return errors.Join(<-ended, err)
}

// newListener returns the listener of a contender, with the default settings unless cfg has others.
func newListener(ctx context.Context, client *eventstore.Client, t orders.Task, cfg listener.Config) (l *listener.Listener, disconnect func(), err error) {
	cfg.Name, cfg.Stream = "orders", eventstore.AllStreams
	if cfg.Where.IsZero() {
		cfg.Where = eventstore.StreamPrefix(orders.Prefix)
	}
	if setups[t.Contender].usesSQL {
		return newSQLListener(ctx, client, t, cfg)
	}
	cfg.Partitions = setups[t.Contender].partitions
	if cfg.Partitions > 0 {
		t.Database += fmt.Sprint("&pool_max_conns=", cfg.Partitions+2) // as the manual says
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
	switch {
	case t.Contender == batchCopy:
		l, err = listener.NewTxBatch(client, cfg, store, copyEvents)
	case setups[t.Contender].saves:
		l, err = listener.NewTxBatch(client, cfg, store, typed.TxBatchHandler(orderEvents, loadAndSave))
	case setups[t.Contender].reads:
		l, err = listener.NewTx(client, cfg, store, selectAndExec)
	case t.Contender == counted:
		l, err = listener.NewTx(client, cfg, store, queueWith((*pgxstore.Tx).QueueOne))
	default:
		l, err = listener.NewTx(client, cfg, store, queueWith((*pgxstore.Tx).Queue))
	}
	return l, pool.Close, err
}

func newSQLListener(ctx context.Context, client *eventstore.Client, t orders.Task, cfg listener.Config) (*listener.Listener, func(), error) {
	db, err := sql.Open("pgx", t.Database)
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
	var l *listener.Listener
	if setups[t.Contender].saves {
		l, err = listener.NewTxBatch(client, cfg, store, typed.TxBatchHandler(orderEvents, loadAndSaveWithSQL))
	} else {
		l, err = listener.NewTx(client, cfg, store, execEvent)
	}
	return l, func() { _ = db.Close() }, err
}

func queueWith(queue func(*pgxstore.Tx, string, ...any)) listener.TxHandler[*pgxstore.Tx] {
	return func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		statement, args, err := orders.Statement(e.Event.Stream, e.Event.Type, e.Event.Data)
		if err != nil {
			return err
		}
		queue(tx, statement, args...)
		return nil
	}
}

// selectAndExec reads the row of an order before it writes it.
func selectAndExec(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
	var rows int64
	err := tx.QueryRow(ctx, `SELECT count(*) FROM orders WHERE id = $1`, e.StreamKey()).Scan(&rows)
	if err != nil {
		return err
	}
	if rows != min(e.Event.Number, 1) {
		return fmt.Errorf("event %v has found %d rows", e.Event, rows)
	}
	statement, args, err := orders.Statement(e.Event.Stream, e.Event.Type, e.Event.Data)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, statement, args...)
	return err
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
