package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// nights tells the tools that verify and repair our SQL table how to read and delete the bookings of one room.
var nights = listener.Rows[*pgxstore.Tx]{
	Read: func(ctx context.Context, tx *pgxstore.Tx, stream string) (text string, err error) {
		const query = "SELECT coalesce(jsonb_agg(n ORDER BY night), '[]')::text FROM nights_v1 n WHERE room = $1"
		err = tx.QueryRow(ctx, query, strings.TrimPrefix(stream, "room-")).Scan(&text)
		return text, err
	},
	Delete: func(_ context.Context, tx *pgxstore.Tx, stream string) error {
		tx.Queue("DELETE FROM nights_v1 WHERE room = $1", strings.TrimPrefix(stream, "room-"))
		return nil
	},
}

// openForJob opens the SQL table of reservations for a one-off -verify or -repair run. It creates no table or index,
// because even CREATE INDEX IF NOT EXISTS can block a running service's updates.
func openForJob(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool) (*calendar, error) {
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	if err != nil {
		return nil, err
	}

	l, err := newListener(client, store)
	return &calendar{pool: pool, listener: l}, err
}

// verify compares each room's SQL rows with its events. It lists wrong or uncheckable rooms, and fails if it finds one.
func (c *calendar) verify(ctx context.Context) error {
	findings := 0
	for difference, err := range listener.Verify(ctx, c.listener, nights) {
		findings++
		switch {
		case err == nil:
			fmt.Printf("%q is wrong\n  stored:  %s\n  rebuilt: %s\n", difference.Stream, difference.Stored, difference.Rebuilt)
		case difference.Stream != "": // Verify goes on with the next stream
			fmt.Println("not checked:", err)
		default:
			return err
		}
	}

	if findings > 0 {
		return fmt.Errorf("streams that are wrong or were not checked: %d; correct wrong ones with -repair", findings)
	}
	fmt.Println("the calendar is right")
	return nil
}

func (c *calendar) repair(ctx context.Context, streams []string) error {
	return listener.Repair(ctx, c.listener, nights, streams...)
}
