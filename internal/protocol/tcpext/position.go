package tcpext

import (
	"cmp"
)

// Position is a location in $all, the log of all events. There need not be an event at it.
type Position struct{ Commit, Prepare int64 }

// Before reports whether p comes earlier in the log than q.
func (p Position) Before(q Position) bool {
	return cmp.Or(cmp.Compare(p.Commit, q.Commit), cmp.Compare(p.Prepare, q.Prepare)) < 0
}

// Marker returns the position from which a forward read returns the events after the one at p. Because gRPC does not
// report where a record ends, this is a position that no record can have and that precedes the next event. Only a
// bridge understands it.
func (p Position) Marker() Position {
	switch {
	// Step past the event by raising Commit. Raising Prepare would make Prepare > Commit, which clients reject.
	case p.Commit == p.Prepare:
		return Position{p.Commit + 1, p.Prepare}
	case p.Prepare > 0 && p.Prepare < p.Commit:
		// The event is part of a transaction, whose events share one Commit and differ in Prepare. Raise only Prepare.
		// Otherwise the next read would skip the rest of the transaction.
		return Position{p.Commit, p.Prepare + 1}
	}
	return p // p is not a valid event position, so there is no event to step past
}

// Marked is the inverse of Marker. It returns false if p does not have the form of a marker.
func (p Position) Marked() (event Position, ok bool) {
	switch {
	case p.Prepare >= 0 && p.Commit == p.Prepare+1:
		return Position{p.Prepare, p.Prepare}, true
	case p.Prepare > 1 && p.Prepare < p.Commit:
		return Position{p.Commit, p.Prepare - 1}, true
	}
	return p, false
}
