package main

import (
	"context"
	"database/sql"
	"encoding/json"

	"github.com/goeventstore/eventstore/bench/contend/orders"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// This file has the handlers that load, change and save rows, as docs/how-to/scale-a-read-model.md teaches.
// No order is deleted here.

type (
	placed    orders.Data
	itemAdded orders.Data
	shipped   orders.Data
)

var orderEvents = typed.NewRegistry[any](
	typed.JSON[placed](orders.Placed), typed.JSON[itemAdded](orders.ItemAdded), typed.JSON[shipped](orders.Shipped),
)

// order is the JSON in the table documents.
type order struct {
	Customer string `json:"customer"`
	Cents    int64  `json:"cents"`
	Carrier  string `json:"carrier"`
	Parcels  int    `json:"parcels"`
}

func evolve(o order, e typed.Event[any]) order {
	switch e := e.Value.(type) {
	case placed:
		o.Customer = e.Customer
		o.Cents += e.Cents
	case itemAdded:
		o.Cents += e.Cents
	case shipped:
		o.Carrier = e.Carrier
		o.Parcels++
	}
	return o
}

const (
	useTheIndex   = `SET LOCAL enable_seqscan = off`
	loadDocuments = `SELECT coalesce(json_object_agg(id, data), '{}') FROM documents WHERE id = ANY($1)`
	saveDocuments = `INSERT INTO documents SELECT * FROM jsonb_each($1) ON CONFLICT (id) DO UPDATE SET data = excluded.data`
)

func keysOf(batch []typed.Event[any]) (ids []string) {
	for _, e := range batch {
		ids = append(ids, e.StreamKey())
	}
	return ids
}

func loadAndSave(ctx context.Context, tx *pgxstore.Tx, batch []typed.Event[any]) error {
	ids := keysOf(batch)
	tx.Queue(useTheIndex)
	var rows map[string]order
	err := tx.QueryRow(ctx, loadDocuments, ids).Scan(&rows)
	if err != nil {
		return err
	}
	for i, id := range ids {
		rows[id] = evolve(rows[id], batch[i])
	}
	tx.Queue(saveDocuments, rows)
	return nil
}

func loadAndSaveWithSQL(ctx context.Context, tx *sql.Tx, batch []typed.Event[any]) error {
	ids := keysOf(batch)
	_, err := tx.ExecContext(ctx, useTheIndex)
	if err != nil {
		return err
	}
	var text []byte
	err = tx.QueryRowContext(ctx, loadDocuments, ids).Scan(&text)
	if err != nil {
		return err
	}
	var rows map[string]order
	err = json.Unmarshal(text, &rows)
	if err != nil {
		return err
	}
	for i, id := range ids {
		rows[id] = evolve(rows[id], batch[i])
	}
	_, err = tx.ExecContext(ctx, saveDocuments, rows)
	return err
}
