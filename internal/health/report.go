// Package health finds out what is wrong on a server right now. It is the one source of the command status and of the
// first screen of the web UI.
package health

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

// Server says how to reach the server that is checked.
type Server struct {
	Client *eventstore.Client
	// CallOptions are used for each request of Client, such as the login of a user of the web UI.
	CallOptions []eventstore.CallOption
	// Admin returns a client for the HTTP API of the leader.
	Admin func(ctx context.Context) (*admin.Admin, error)
}

// Checker checks one server for one user. Its zero value has the defaults. It is safe for concurrent use.
type Checker struct {
	// StalledAfter is how long an event may wait without any progress before that is a problem.
	StalledAfter time.Duration
}

// Check returns the present state of a server.
func (c *Checker) Check(context.Context, Server) (Report, error) {
	return Report{}, errors.ErrUnsupported
}

// Report is the state of a server.
type Report struct {
	Time  time.Time
	Items []Item   // problems first
	Notes []string // what could not be checked, and why
}

// Kind says what an Item describes.
type Kind string

// The kinds of items.
const (
	Node       Kind = "node"
	Group      Kind = "group"
	Projection Kind = "projection"
	Listener   Kind = "listener"
)

// Item is a node, a group, a projection or a listener.
type Item struct {
	Kind    Kind
	Name    string
	Stream  string // that it follows, if that is known
	Verdict string // such as "ok", "no consumers", "stalled" or "parked"
	Problem bool
	Detail  string // one sentence: what was seen, and what to do

	Lag             *int64 // nil if it is not known, and for a node
	LagIsLowerBound bool
	OldestWaiting   time.Time // when the oldest waiting event was written; zero if there is none or it is not known
	Consumers       *int      // of a group
	Parked          *int64    // of a group; nil if it is not known
}
