// Package logtopic tells a slog.Handler what a listener's log record is about, so that it need not compare messages,
// whose wording may change. The topic travels in the record's context, and therefore never appears in a log.
package logtopic

import "context"

// Topic is what a record is about.
type Topic int

// Only the topics that some handler treats specially have a name.
const (
	Other          Topic = iota
	HandlerFailure       // the handler has returned an error
	SkippedEvent         // the failure policy has skipped or parked an event
	LeaseWait            // another instance holds the lease
)

type key struct{}

// With returns the context to log a record about t with.
func With(ctx context.Context, t Topic) context.Context { return context.WithValue(ctx, key{}, t) }

// Of returns the topic of the record that was logged with ctx.
func Of(ctx context.Context) Topic {
	t, _ := ctx.Value(key{}).(Topic)
	return t
}
