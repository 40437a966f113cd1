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

// Messages of NotAuthenticated.
const (
	textNotAuthenticated = "Not Authenticated"
	textUnauthorized     = "Unauthorized"
	textInternalError    = "Internal Server Error"
	textNotYetReady      = "Server not yet ready"
	textNoCredentials    = "No user credentials provided." //nolint:gosec // a message about credentials, and no credential
)

// identity has the users that a session acts for.
type identity struct {
	// The credentials for packages without any, set by Authenticate. If they were wrong, dialects up to 5.0 check them
	// again with each package. Later ones refuse these packages until an Authenticate succeeds.
	hasDefault bool
	standard   credentials
	// authenticated is the user that a successful Authenticate found. It stays valid until the connection ends, even if
	// the user is changed or deleted.
	authenticated *access.User
	// last are the credentials that were valid most recently. A client that sends the same ones with every package
	// costs only a comparison.
	last credentials
}

// credentials are a login and a password, with the user that they belong to and the version of the users at that time.
type credentials struct {
	login, password []byte
	user            *access.User // nil if they were wrong
	changes         uint64
}

// matches reports whether login and password are equal to these, in constant time.
func (c *credentials) matches(login, password []byte) bool {
	return subtle.ConstantTimeCompare(c.login, login)&subtle.ConstantTimeCompare(c.password, password) == 1
}

// user returns the user that a package acts for, nil for an anonymous one. Credentials in the package have precedence
// over those of Authenticate.
func (c *session) user(f *messages.Frame) (*access.User, error) {
	id := &c.identity
	switch {
	case f.HasCredentials:
		return c.verifyCredentials(&id.last, f.Login, f.Password)
	case id.authenticated != nil:
		return id.authenticated, nil
	case id.hasDefault && c.server.dialect.Generation >= core.Generation20:
		return nil, users.ErrUnauthorized
	case id.hasDefault:
		return c.verifyCredentials(&id.standard, id.standard.login, id.standard.password)
	}
	return c.server.users.Anonymous(), nil
}

// verifyCredentials returns the user with a login and a password. memo has the last valid result.
func (c *session) verifyCredentials(memo *credentials, login, password []byte) (*access.User, error) {
	changes := c.server.users.Version()
	if memo.user != nil && memo.changes == changes && memo.matches(login, password) {
		return memo.user, nil
	}
	u, err := c.server.users.SignIn(dotnet.DecodeUTF8(string(login)), dotnet.DecodeUTF8(string(password)))
	if err != nil { // keep the valid credentials in memo
		return nil, err
	}
	memo.login = append(memo.login[:0], login...)
	memo.password = append(memo.password[:0], password...)
	memo.user, memo.changes = u, changes
	return u, nil
}

// authenticate serves Authenticate. The credentials become the default of the session, even if they are wrong.
func (c *session) authenticate(f *messages.Frame) {
	if !f.HasCredentials {
		c.sendText(messages.NotAuthenticated, f.ID, textNoCredentials)
		return
	}
	id := &c.identity
	id.hasDefault, id.authenticated = true, nil
	id.standard = credentials{login: bytes.Clone(f.Login), password: bytes.Clone(f.Password)}
	u, err := c.verifyCredentials(&id.standard, f.Login, f.Password)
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

// notAuthenticated replies to a package whose credentials are wrong or could not be checked.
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
