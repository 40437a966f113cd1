package transport

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/goeventstore/eventstore/internal/client/retry"
)

// CheckCredentials returns an error if the server cannot parse a call's credentials. nil stands for the client's own.
// The check is usually immediate. But some credentials, such as very long passwords, work only on servers before 20.6.
// For those, we must wait for a connection to learn the server's version.
func (t *Transport) CheckCredentials(ctx context.Context, ofCall []byte) error {
	credentials := t.credentials.Or(ofCall)
	if !t.dialer.NeedsOldServer(credentials) {
		return nil
	}

	c, err := t.waitForConnection(ctx)
	if err != nil {
		return err
	}
	return t.dialer.CheckCredentials(ctx, c.Conn, credentials)
}

// isRenewable reports whether a call's credentials come from Config.Supply. nil stands for the client's own.
func (t *Transport) isRenewable(ofCall []byte) bool { return t.Supply != nil && ofCall == nil }

// planRenewal decides whether a request whose credentials were rejected may get others. mustAsk says that these have to
// come from Config.Supply, because the client has no newer ones yet. hasAsked says that the request has just asked, in
// which case it does not ask again.
func (t *Transport) planRenewal(ofCall, rejected []byte, hasAsked bool) (mayRenew, mustAsk bool) {
	mustAsk = bytes.Equal(rejected, t.Credentials())
	wereJustSupplied := hasAsked && mustAsk
	return t.isRenewable(ofCall) && !wereJustSupplied, mustAsk
}

// renewCredentials tries to replace credentials that the server has rejected with cause, and reports whether the client
// now has others. It calls Config.Supply if necessary. An error is that of the request.
func (t *Transport) renewCredentials(ctx context.Context, rejected []byte, cause error) (hasOthers bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(t.running, cancel) //nolint:contextcheck // it only cancels ctx
	defer stop()

	hasOthers, err = t.credentials.Renew(ctx, rejected)
	switch {
	case err != nil:
		err = fmt.Errorf("%w: %w", cause, err)
	case hasOthers:
		err = t.CheckCredentials(ctx, nil)
	}

	if t.running.Err() != nil {
		return false, ErrClosed
	}
	return hasOthers, err
}

// renew retries a call with other credentials after the server has rejected its own with cause, say because the
// password has changed. If there are no others, the call fails.
func (c *Call) renew(cause error) {
	t := c.t
	c.mu.Lock()
	rejected := c.sentWith
	mayRenew, mustAsk := t.planRenewal(c.credentials, rejected, c.hasAskedSupply)
	if mayRenew {
		c.replied = false
		c.lastErr = cause
		c.budget.Next(t.Policy, retry.NoBackoff) // a retry with new credentials is made regardless
	}
	c.mu.Unlock()

	if !mayRenew {
		c.finish(cause)
		return
	}

	calls, withdraw := c.interrupt(cause)
	if withdraw || calls == 0 {
		c.finish(errWithdrawn)
		return
	}

	t.Workers.Go(func() {
		hasOthers, err := t.renewCredentials(t.running, rejected, cause)
		if err != nil || !hasOthers {
			c.finish(cmp.Or(err, cause))
			return
		}

		c.mu.Lock()
		c.hasAskedSupply = c.hasAskedSupply || mustAsk
		c.mu.Unlock()
		t.submit(c)
	})
}
