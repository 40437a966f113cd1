// Package resubscribe decides whether a subscription retries after the server has rejected it, and renews its
// credentials for the retry. Catch-up subscriptions, listeners and persistent subscriptions follow the same rules.
package resubscribe

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// renewalTime is how long a server may reject credentials before a subscription ends that the server has accepted
// before. The password was changed, and the program gets the new one later. A server that has just started also rejects
// all credentials for some seconds.
const renewalTime = 10 * time.Minute

// Trouble decides whether a subscription retries after an error reply from the server. The zero value is ready to use.
// It is not safe for concurrent use.
type Trouble struct{ rejected time.Time }

// MayPass reports whether the error may be temporary. That is true of ErrNotAuthenticated for the first 10 minutes, and
// of any ServerError except BadRequest, which means that the server could not read its own data. Over gRPC it is also
// true when a proxy refused the call or the server failed while handling it.
func (t *Trouble) MayPass(err error) bool {
	if errors.Is(err, eventstore.ErrArgument) { // such as a pattern that is too slow
		return false
	}
	if errors.Is(err, eventstore.ErrNotAuthenticated) {
		if t.rejected.IsZero() {
			t.rejected = time.Now()
		}
		return time.Since(t.rejected) < renewalTime
	}
	var refused *eventstore.ServerError
	return errors.As(err, &refused) && refused.Command.String() != "BadRequest" || errors.Is(err, transport.ErrMayPass)
}

// Over records that a request has succeeded.
func (t *Trouble) Over() { t.rejected = time.Time{} }

// renewTimeout is how long the source of the credentials may take. It can hang.
const renewTimeout = 30 * time.Second

// RenewCredentials fetches new credentials if err means that the server rejected the current ones. It calls
// Authenticate, because subscribing does not renew them. The next attempt to subscribe shows the result.
func RenewCredentials(ctx context.Context, c *eventstore.Client, err error, opts ...eventstore.CallOption) {
	if !errors.Is(err, eventstore.ErrNotAuthenticated) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	_ = c.Authenticate(ctx, opts...)
}
