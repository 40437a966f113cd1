package tcp

import (
	"bytes"
	"context"
	"crypto/subtle"
	"errors"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// These strings are sent as the body of a NotAuthenticated reply.
const (
	textNotAuthenticated = "Not Authenticated"
	textUnauthorized     = "Unauthorized"
	textInternalError    = "Internal Server Error"
	textNotYetReady      = "Server not yet ready"
	textNoCredentials    = "No user credentials provided." //nolint:gosec // a message about credentials, and no credential
)

// identity holds the authentication state of a connection.
type identity struct {
	// hasDefault is set once the client has sent credentials with Authenticate, even if they were wrong.
	hasDefault bool
	defaults   credentials // applies to requests that carry no credentials
	// authenticated is the user who signed in with the Authenticate command. The sign-in stays valid for this
	// connection even if the account is later changed or deleted.
	authenticated *access.User
	// last caches the most recent valid credentials. Clients often send the same credentials with every request, and
	// the cache reduces that check to a comparison.
	last credentials
}

// credentials holds a login and password, along with the cached result of checking them.
type credentials struct {
	login, password []byte
	user            *access.User // nil if the credentials were wrong
	version         uint64       // the version of the user accounts at the time of the check
}

// matches reports whether login and password equal the stored credentials. It compares them in constant time.
func (c *credentials) matches(login, password []byte) bool {
	return subtle.ConstantTimeCompare(c.login, login)&subtle.ConstantTimeCompare(c.password, password) == 1
}

// user returns the user that a request runs as, or nil if it is anonymous. Credentials in the request take precedence
// over the connection's default credentials.
func (c *session) user(f *messages.Frame) (*access.User, error) {
	id := &c.identity
	switch {
	case f.HasCredentials:
		return c.verifyCredentials(&id.last, f.Login, f.Password)
	case id.authenticated != nil:
		return id.authenticated, nil
	case id.hasDefault && c.server.dialect.Generation >= core.Generation20:
		// The client's last sign-in on this connection failed. From 20.6 on, that rules out anonymous requests too.
		return nil, users.ErrUnauthorized
	case id.hasDefault:
		// The client's last sign-in failed. Versions up to 5.0 retry the same login and password for each request.
		return c.verifyCredentials(&id.defaults, id.defaults.login, id.defaults.password)
	}
	return c.server.users.Anonymous(), nil
}

// verifyCredentials checks a login and password and returns their user. A successful check is kept in cache until any
// user account changes.
func (c *session) verifyCredentials(cache *credentials, login, password []byte) (*access.User, error) {
	version := c.server.users.Version()
	if cache.user != nil && cache.version == version && cache.matches(login, password) {
		return cache.user, nil
	}

	u, err := c.server.users.SignIn(dotnet.DecodeUTF8(string(login)), dotnet.DecodeUTF8(string(password)))
	if err != nil { // a failed check leaves the cache as it is
		return nil, err
	}

	cache.login = append(cache.login[:0], login...)
	cache.password = append(cache.password[:0], password...)
	cache.user = u
	cache.version = version
	return u, nil
}

// authenticate handles the Authenticate command. Its credentials become the connection's default, even if they are
// wrong.
func (c *session) authenticate(f *messages.Frame) {
	if !f.HasCredentials {
		c.sendText(messages.NotAuthenticated, f.ID, textNoCredentials)
		return
	}

	id := &c.identity
	id.hasDefault = true
	id.authenticated = nil
	id.defaults = credentials{login: bytes.Clone(f.Login), password: bytes.Clone(f.Password)}

	u, err := c.verifyCredentials(&id.defaults, f.Login, f.Password)
	if err == nil {
		id.authenticated = u
		c.sendText(messages.Authenticated, f.ID, "")
		return
	}

	c.log.LogAttrs(context.Background(), slog.LevelInfo, "authentication failed", slog.Any("err", err))
	switch {
	case errors.Is(err, users.ErrUnauthorized):
		c.sendText(messages.NotAuthenticated, f.ID, textUnauthorized)
	case errors.Is(err, users.ErrOtherLogin):
		c.sendText(messages.NotAuthenticated, f.ID, textInternalError)
	case c.server.dialect.Generation >= core.Generation20:
		if err := c.sendMessage(messages.NotHandled, f.ID, &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()}); err != nil {
			c.end(err)
		}
	default:
		c.sendText(messages.NotAuthenticated, f.ID, textNotYetReady)
	}
}

// notAuthenticated replies to a request whose credentials are wrong or could not be checked.
func (c *session) notAuthenticated(f *messages.Frame, err error) error {
	switch {
	case errors.Is(err, users.ErrUnauthorized):
		c.sendText(messages.NotAuthenticated, f.ID, textNotAuthenticated)
	case errors.Is(err, users.ErrOtherLogin):
		c.sendText(messages.NotAuthenticated, f.ID, textInternalError)
	default:
		c.log.LogAttrs(context.Background(), slog.LevelError, "cannot read user account", slog.Any("err", err))
		return c.sendMessage(messages.NotHandled, f.ID, &pb.NotHandled{Reason: pb.NotHandled_NotReady.Enum()})
	}
	return nil
}
