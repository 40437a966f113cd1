// Package subopts has options of a subscription that only this repository may set. Add them to
// subscription.Config.CallOptions, directly and not inside eventstore.Options. They have no effect on other calls, so
// they can also pass through the CallOptions of a listener.
package subopts

import (
	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
)

// Options holds the values that the options of this package set.
type Options struct {
	Verifier    *history.Verifier
	SharedPages sharedpages.Pager
	KeepLinks   bool
}

// option lets our own packages pass a private setting to a subscription, disguised as an eventstore.CallOption.
type option struct {
	eventstore.CallOption // a no-op, embedded only to satisfy the interface
	set                   func(*Options)
}

func newOption(set func(*Options)) eventstore.CallOption {
	return option{CallOption: eventstore.Options(), set: set}
}

// Strict is for a caller that derives state from the events. The subscription records its progress in t, and stops with
// eventstore.ErrHistoryChanged if the history has changed. Config.From must be the checkpoint of t.
//
// On a new connection, the subscription moves back to the point that t has recorded, because the gap after it may have
// new events. So the caller must call t.Extend from time to time, between two calls of Recv.
func Strict(t *history.Verifier) eventstore.CallOption {
	return newOption(func(o *Options) { o.Verifier = t })
}

// SharedPages makes the subscription get its pages from p, so that subscriptions with the same stream, filter and
// options can share them. p must be safe for concurrent use, and a page with End must have been read during the call
// that returns it. The subscription may change the slice of events, but not the events.
func SharedPages(p sharedpages.Pager) eventstore.CallOption {
	return newOption(func(o *Options) { o.SharedPages = p })
}

// KeepLinks makes a subscription to $all leave the links of system projections resolved. The caller can then apply
// filters.Unresolve itself.
func KeepLinks() eventstore.CallOption {
	return newOption(func(o *Options) { o.KeepLinks = true })
}

// Extract separates the options of this package from the others. If one is given twice, the later one wins.
func Extract(opts []eventstore.CallOption) (own Options, others []eventstore.CallOption) {
	for _, opt := range opts {
		if o, ok := opt.(option); ok {
			o.set(&own)
		} else {
			others = append(others, opt)
		}
	}
	return own, others
}
