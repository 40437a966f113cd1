package node

import (
	"context"
	"fmt"
	"unicode/utf8"
)

// maxCredential is how many bytes a login or a password may have on servers from 20.6 on. Older servers allow 255.
const maxCredential = 127

// NeedsOldServer reports whether only some servers can read the encoded credentials, so that a request with them must
// pass CheckCredentials first.
func (d *Dialer) NeedsOldServer(credentials []byte) bool {
	return d.Protocol().LimitsCredentials && checkNewServerLimits(credentials) != nil
}

// CheckCredentials returns an error for credentials that the server of c cannot read. It asks the server for its
// version only if the credentials are not valid for all versions.
func (d *Dialer) CheckCredentials(ctx context.Context, c *Conn, credentials []byte) error {
	if !d.NeedsOldServer(credentials) {
		return nil
	}

	isNewer, err := c.ProbeFilters(ctx)
	if isNewer {
		return checkNewServerLimits(credentials)
	}
	return err
}

// checkNewServerLimits returns an ErrArgument if servers from 20.6 on cannot read the credentials, and otherwise nil.
// Those servers would close the connection. They limit the length of the user name and password, and they mistake a
// user name that begins with a non-ASCII letter for a token.
func checkNewServerLimits(credentials []byte) error {
	if len(credentials) == 0 {
		return nil
	}

	user := int(credentials[0])
	password := int(credentials[1+user])
	const tooLong = "the %s is %d bytes long, but servers from 20.6 on allow at most %d"
	switch {
	case user > maxCredential:
		return invalidCredentials(tooLong, "user name", user, maxCredential)
	case password > maxCredential:
		return invalidCredentials(tooLong, "password", password, maxCredential)
	case credentials[1] >= utf8.RuneSelf:
		return invalidCredentials("the user name begins with a non-ASCII character, which servers from 20.6 on do not support")
	}
	return nil
}

func invalidCredentials(format string, args ...any) error {
	return fmt.Errorf("%w: credentials: %w", ErrArgument, fmt.Errorf(format, args...))
}
