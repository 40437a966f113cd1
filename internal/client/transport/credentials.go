package transport

import "context"

// checkCredentials returns an error if the server cannot accept the given credentials, or the client's own if nil.
// Servers since 20.6 reject very long logins and passwords. Only for those do we wait for a connection and check the
// server's version. Otherwise we return at once.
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
