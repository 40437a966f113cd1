package pgxstore

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore/listener/internal/table"
)

// NewWithoutCopying returns a store that treats any pool like one of pgxpool.New2.
func NewWithoutCopying(ctx context.Context, pool *pgxpool.Pool, name string) (*Store, error) {
	opened, err := table.Open(ctx, &database{pool: pool, canCopy: false}, name)
	return &Store{table: opened}, err
}
