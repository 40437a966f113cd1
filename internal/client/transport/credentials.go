package transport

import "context"

// checkCredentials returns an error if the server cannot parse a call's credentials. nil stands for the client's own.
// The check is usually immediate. But some credentials, such as very long passwords, work only on servers before 20.6.
// For those, we must wait for a connection to learn the server's version.
func (t *Transport) checkCredentials(ctx context.Context, ofCall []byte) error {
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

// renewCredentials tries to replace credentials that the server has rejected, and reports whether the client now has
// different ones. It calls Config.Supply if necessary. Closing the transport cancels the renewal.
func (t *Transport) renewCredentials(ctx context.Context, rejected []byte) (hasOthers bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(t.running, cancel) //nolint:contextcheck // it only cancels ctx
	defer stop()

	return t.credentials.Renew(ctx, rejected)
}
