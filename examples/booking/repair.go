package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// nights tells the tools that verify and repair our SQL table how to read and delete the bookings of one room.
var nights = listener.Rows[*pgxstore.Tx]{
	Read: func(ctx context.Context, tx *pgxstore.Tx, stream string) (text string, err error) {
		const query = "SELECT coalesce(jsonb_agg(n ORDER BY night), '[]')::text FROM nights n WHERE room = $1"
		err = tx.QueryRow(ctx, query, strings.TrimPrefix(stream, "room-")).Scan(&text)
		return text, err
	},
	Delete: func(_ context.Context, tx *pgxstore.Tx, stream string) error {
		tx.Queue("DELETE FROM nights WHERE room = $1", strings.TrimPrefix(stream, "room-"))
		return nil
	},
}

// verifyCalendar compares each room's rows with its events. It lists wrong or uncheckable rooms, and fails if there
// are any.
func verifyCalendar(ctx context.Context, calendar *pgxstore.Build) error {
	findings := 0
	for difference, err := range listener.Verify(ctx, calendar.Listener, nights) {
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

func repairCalendar(ctx context.Context, calendar *pgxstore.Build, streams []string) error {
	return listener.Repair(ctx, calendar.Listener, nights, streams...)
}
