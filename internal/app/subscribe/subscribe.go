// Package subscribe opens subscriptions with settings that are not in the public API.
package subscribe

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/subscribe/options"
	"github.com/goeventstore/eventstore/internal/client/accessors"
	"github.com/goeventstore/eventstore/subscription"
)

// Options are those settings.
type Options = options.Options

// Open is the function behind subscription.Open, which passes it zero Options.
var Open = accessors.Subscribe.(func(context.Context, *eventstore.Client, subscription.Config, Options) (*subscription.Subscription, error))

// Arrived returns the events that wait in a subscription, including some that Recv may leave out. Call it between calls
// of Recv. The result is valid until the next one, and must not be changed.
var Arrived = accessors.Arrived.(func(*subscription.Subscription) []eventstore.ResolvedEvent)
