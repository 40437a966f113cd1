package server

import (
	"context"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// Salvaged reports what [Salvage] recovered and what was lost.
type Salvaged struct {
	Events int64          // number of recovered events, including system events
	Damage []string       // human-readable descriptions of the damage; empty if nothing was lost
	Lost   []MissingRange // the lost events, to the extent that they can be identified
}

// MissingRange is a range of consecutive events of a stream that could not be recovered.
type MissingRange struct {
	Stream      string // a name of over 255 bytes is shortened, and ends in "..."
	First, Last int64
}

// Salvage recovers events from a damaged database. It copies every readable event from the database in the directory
// from to a new database in the directory to, and leaves the original unchanged. No server may use either directory in
// the meantime.
//
// Recovered events keep their content, numbers and positions. Lost events leave gaps, as after a scavenge. If the
// database's index is damaged, events that a scavenge had removed may reappear.
func Salvage(ctx context.Context, from, to string) (*Salvaged, error) {
	done, err := store.Salvage(ctx, from, to)
	if err != nil {
		return nil, err
	}

	s := &Salvaged{Events: done.Events, Damage: done.Damage}
	for _, gap := range done.Lost {
		s.Lost = append(s.Lost, MissingRange(gap))
	}
	return s, nil
}
