package transport

import (
	"context"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/conn"
)

// maxCredential is how many bytes a login or a password may have on servers from 20.6 on. Older servers allow 255.
const maxCredential = 127

// newerLimit returns an ErrArgument for credentials that servers from 20.6 on cannot read, and nil for all others.
// These servers would close the connection. They take a login that begins with a letter beyond ASCII for a token.
func newerLimit(credentials []byte) error {
	if len(credentials) == 0 {
		return nil
	}
	login := int(credentials[0])
	password := int(credentials[1+login])
	switch {
	case login > maxCredential:
		return Argument("credentials: the user name is %d bytes long, but servers from 20.6 on allow at most %d", login, maxCredential)
	case password > maxCredential:
		return Argument("credentials: the password is %d bytes long, but servers from 20.6 on allow at most %d", password, maxCredential)
	case credentials[1] >= utf8.RuneSelf:
		return Argument("credentials: the user name begins with a non-ASCII character, which servers from 20.6 on do not support")
	}
	return nil
}

// checkCredentials returns an error for credentials that the server of c cannot read. It asks the server for its
// version only if the credentials are not valid for all versions.
func (t *Transport) checkCredentials(ctx context.Context, c *conn.Conn, credentials []byte) error {
	limit := newerLimit(credentials)
	if limit == nil || !t.Protocol().LimitsCredentials {
		return nil
	}
	newer, err := t.knowsFilters(ctx, c)
	if newer {
		return limit
	}
	return err
}

// checkCallCredentials is checkCredentials for a call. It waits for a connection if that is necessary.
func (t *Transport) checkCallCredentials(ctx context.Context, credentials []byte) error {
	if !t.Protocol().LimitsCredentials || newerLimit(credentials) == nil {
		return nil
	}
	c, err := t.waitForConnection(ctx)
	if err != nil {
		return err
	}
	return t.checkCredentials(ctx, c, credentials)
}
