package core

import "time"

// The connection limits apply to the TCP side and to the HTTP side separately.
const (
	// MaxConnections bounds the memory of idle clients. A TCP connection has three goroutines and some tens of KiB, so
	// 1,000 of them use less than 100 MiB.
	MaxConnections = 1000
	// spareConnections is how many extra connections are accepted above the limit, so that health checks still work on
	// a full server. Any other request on an extra connection is rejected.
	spareConnections = 50
	// UnusedAfter is how long a connection may go without sending a request before it can be evicted for a new one.
	UnusedAfter = time.Second
)

// Admission is the decision about a new connection. C identifies a connection.
type Admission[C comparable] struct {
	Full     bool // the limit was reached, which the caller logs
	Evicted  C    // the connection that the caller must close to free a slot, or the zero value
	Spare    bool // the new connection may only serve health checks, until HasCapacity reports true
	Rejected bool // the caller must close the new connection instead of adding it
}

// Admit decides whether to accept a new connection. At the limit, it evicts the connection that idlest returns by
// removing it from open. idlest must return the zero value if all connections are in use. The caller must hold the lock
// that guards open, and add the new connection itself.
func Admit[C comparable, V any](open map[C]V, idlest func() C) (a Admission[C]) {
	a.Full = len(open) >= MaxConnections
	if a.Full {
		a.Evicted = idlest()
		delete(open, a.Evicted)
	}
	a.Spare = len(open) >= MaxConnections
	a.Rejected = len(open) >= MaxConnections+spareConnections
	return a
}

// HasCapacity reports whether a spare connection may serve all requests, given the number of open connections including
// it.
func HasCapacity(open int) bool { return open <= MaxConnections }
