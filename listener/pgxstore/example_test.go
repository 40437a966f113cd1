package pgxstore_test

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// The code of reference/listener.md. The tests of the store need PostgreSQL, and are in tests/external/sqltest.

func _(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool, cache *sync.Map) error {
	if err := pgxstore.CreateTable(ctx, pool, "checkpoints"); err != nil {
		return err
	}
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	if err != nil {
		return err
	}
	cfg := listener.Config{Name: "balances", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
	l, err := listener.NewTx(client, cfg, store, func(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		tx.Queue(`INSERT INTO balances (account, changes) VALUES ($1, 1)
		ON CONFLICT (account) DO UPDATE SET changes = balances.changes + 1`, e.StreamKey())
		listener.AfterCommit(ctx, func() { cache.Delete(e.StreamKey()) })
		return nil
	})
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func _(ctx context.Context, client *eventstore.Client, cfg listener.Config, store *pgxstore.Store) error {
	l, err := listener.NewTxBatch(client, cfg, store, func(ctx context.Context, tx *pgxstore.Tx, batch []eventstore.ResolvedEvent) error {
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"history"}, []string{"account", "type"},
			pgx.CopyFromSlice(len(batch), func(i int) ([]any, error) { return []any{batch[i].StreamKey(), batch[i].Event.Type}, nil }))
		return err
	})
	if err != nil {
		return err
	}
	return l.Run(ctx)
}
