package transport

import "context"

// checkCredentials returns an error if the server cannot read the credentials of a call, which are nil for those of the
// client. It waits for a connection only if that depends on the server.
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

// renewCredentials is node.Credentials.Renew with a context that Close cancels too.
func (t *Transport) renewCredentials(ctx context.Context, rejected []byte) (hasOthers bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(t.running, cancel) //nolint:contextcheck // it only cancels ctx
	defer stop()
	return t.credentials.Renew(ctx, rejected)
}
