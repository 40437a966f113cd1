// Package sagalink has what package saga needs from the packages below it, and what monitors need from package saga.
// Applications need none of it. Each function variable is set by the package that its comment names.
package sagalink

import (
	"context"
	"time"
)

// IDPrefix begins the request ID of each event that a saga stores. eventsrc.RequestID refuses it. It is a stored
// format.
const IDPrefix = "$saga/"

// Mark is embedded in eventsrc.Stream and eventsrc.View. It makes them Marked without giving them an exported method.
type Mark struct{}

func (Mark) isCategory() {}

// Marked is an *eventsrc.Stream or an *eventsrc.View.
type Marked interface{ isCategory() }

// CategoryOf returns the inside of a stream or a view, or nil if that is nil or zero. Package eventsrc sets it.
var CategoryOf func(Marked) Category

// Category is the inside of an eventsrc.Stream or an eventsrc.View. Its keys are those of that stream or view.
type Category interface {
	// Name returns the name of the category.
	Name() string
	// Registry returns its *typed.Registry[any].
	Registry() any
	// StreamOf returns the name of the stream that has the events of a key.
	StreamOf(key string) string
	// IsOnServer reports whether reads reach a server under the names that StreamOf returns.
	IsOnServer(ctx context.Context) (bool, error)
	// IsDeleted reports whether the aggregate was deleted.
	IsDeleted(ctx context.Context, key string) (bool, error)
	// Update is eventsrc.View.Update with eventsrc.Once, and only for a view. It returns no state, and so neither copies
	// that state nor rebuilds it for a repeat.
	Update(ctx context.Context, key, id string, decide func(value any) ([]any, error)) error
	// HasID reports whether a write with eventsrc.Once and this ID has stored events for the key.
	HasID(ctx context.Context, key, id string) (bool, error)
	// NewDeadline returns a deadline on the values of a view. The IDs of its decisions begin with idPrefix.
	NewDeadline(idPrefix string, due func(value any) time.Time) (Deadline, error)
}

// Deadline knows for each aggregate whether a decision has been stored since an event last changed its time.
type Deadline interface {
	// Due returns the time of an aggregate as of the event number atLeast or later, or for -1 as of now. The result is
	// zero if the aggregate has no time, or if that time has passed and was decided.
	Due(ctx context.Context, key string, atLeast int64) (time.Time, error)
	// Decide stores the events that decide returns for the current value. decide can run several times, and the last
	// run counts. It gets a zero time if the aggregate has none, or if it was decided.
	//
	// If the stored events have left the time as it was, sameTime is the value after them. Otherwise it is nil.
	Decide(ctx context.Context, key string, decide func(due time.Time, value any) []any) (sameTime *any, err error)
}
