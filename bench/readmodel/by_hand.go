package main

import (
	"context"
	"encoding/json"

	"github.com/jackc/pgx/v5"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend/orders"
)

// copySize is the number of rows in a hand-written COPY. With fewer, its four round trips would dominate.
const copySize = 10_000

// readAll passes each event after the stored position to add. It calls commit after size events, and at the end.
func readAll(
	ctx context.Context, client *eventstore.Client, conn *pgx.Conn, size int,
	add func(eventstore.ResolvedEvent) error, commit func(eventstore.Position) error,
) error {
	var committed, prepared *int64
	if err := conn.QueryRow(ctx, orders.LoadPosition).Scan(&committed, &prepared); err != nil {
		return err
	}
	from := eventstore.Start
	if committed != nil {
		from = eventstore.AfterPosition(eventstore.Position{Commit: *committed, Prepare: *prepared})
	}
	var last eventstore.Position
	pending := 0
	for e, err := range client.ReadAll(ctx, from, eventstore.StreamPrefix(orders.Prefix)) {
		if err != nil {
			return err
		}
		if err := add(e); err != nil {
			return err
		}
		last = e.Position
		pending++
		if pending < size {
			continue
		}
		if err := commit(last); err != nil {
			return err
		}
		pending = 0
	}
	if pending == 0 {
		return nil
	}
	return commit(last)
}

func batchByHand(ctx context.Context, client *eventstore.Client, conn *pgx.Conn) error {
	batch := new(pgx.Batch)
	return readAll(ctx, client, conn, orders.BatchSize, func(e eventstore.ResolvedEvent) error {
		sql, args, err := orders.Statement(e.Event.Stream, e.Event.Type, e.Event.Data)
		batch.Queue(sql, args...)
		return err
	}, func(last eventstore.Position) error {
		full := batch
		batch = new(pgx.Batch)
		full.Queue(orders.SavePosition, last.Commit, last.Prepare)
		return conn.SendBatch(ctx, full).Close() // a batch is one transaction
	})
}

func copyByHand(ctx context.Context, client *eventstore.Client, conn *pgx.Conn) error {
	var rows [][]any
	return readAll(ctx, client, conn, copySize, func(e eventstore.ResolvedEvent) error {
		row, err := historyRow(e)
		rows = append(rows, row)
		return err
	}, func(last eventstore.Position) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			if _, err := tx.CopyFrom(ctx, historyTable, historyColumns, pgx.CopyFromRows(rows)); err != nil {
				return err
			}
			rows = rows[:0]
			_, err := tx.Exec(ctx, orders.SavePosition, last.Commit, last.Prepare)
			return err
		})
	})
}

// COPY cannot update, so its contenders fill a table with one row for each event.
var (
	historyTable   = pgx.Identifier{"history"}
	historyColumns = []string{"id", "type", "customer", "cents", "carrier"}
)

func historyRow(e eventstore.ResolvedEvent) ([]any, error) {
	var d orders.Data
	err := json.Unmarshal(e.Event.Data, &d)
	return []any{e.StreamKey(), e.Event.Type, d.Customer, d.Cents, d.Carrier}, err
}
