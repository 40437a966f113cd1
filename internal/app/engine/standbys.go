package engine

import (
	"context"
	"fmt"
)

// A database with a synchronous standby can show events that a failover would still lose. An append waits for the
// standby, and so for all earlier events. A result that rests on reads alone must do so too, before it is confirmed.

// Standby is a database with a synchronous standby. It must be comparable.
type Standby interface {
	// AwaitStandby waits until the standby has all that reads have shown so far.
	AwaitStandby(ctx context.Context) error
}

// ReportStandby tells the Streams that is reading, if any, that its events are in such a database. A context value
// gets through when the program wraps the storage.
func ReportStandby(ctx context.Context, db Standby) {
	if s, ok := ctx.Value(streamsKey{}).(*Streams); ok {
		s.standbys.LoadOrStore(db, true)
	}
}

// AwaitStandbys waits until a failover cannot lose the events that were read. It waits once for each database.
func AwaitStandbys(ctx context.Context, all ...*Streams) error {
	var isDone map[any]bool
	for _, s := range all {
		for db := range s.standbys.Range {
			if isDone[db] {
				continue
			}
			if err := db.(Standby).AwaitStandby(ctx); err != nil {
				return fmt.Errorf("wait until the synchronous standby has the events that were read: %w", err)
			}

			if isDone == nil {
				isDone = make(map[any]bool)
			}
			isDone[db] = true
		}
	}
	return nil
}
