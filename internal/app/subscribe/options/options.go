// Package options has the argument of subscribe.Open, in a package that package subscription can import.
package options

import (
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
)

// Options are the settings of a subscription that only this repository may use. All are optional.
type Options struct {
	// Verifier is for a caller whose history outlasts a subscription. The subscription checks it, and records its
	// progress there. Config.From must be its checkpoint. If it has no fingerprint, a checkpoint past the end of the
	// stream only causes a notice, and the caller decides what follows.
	//
	// On a new connection, the subscription moves back to the recorded point, because the gap after it may have new
	// events. So the caller must call Extend from time to time, between two calls of Recv.
	Verifier *history.Verifier

	// SharedPages supplies the pages, so that subscriptions with the same stream, filter and options can share them. It
	// must be safe for concurrent use, and a page with End must have been read during the call that returns it. The
	// subscription may change the slice of events, but not the events.
	//
	// A page of a single stream may leave out events after its first one, but then none of those may be removed.
	SharedPages sharedpages.Pager

	// KeepLinks makes a subscription to $all leave the links of system projections resolved. The caller can then apply
	// filters.Unresolve itself.
	KeepLinks bool

	// PassBefore lets the subscription pass removed events whose numbers are lower.
	PassBefore int64
}
