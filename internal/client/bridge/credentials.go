package bridge

import (
	"bytes"
	"encoding/base64"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// extractToken moves the bearer token, if any, out of a request's body, and saves it for the Authorization header.
// Tokens are our own extension of the protocol, so requests from third-party clients are left alone.
func (b *Bridge) extractToken(f *messages.Frame) error {
	b.loop.hasToken = b.cfg.OwnClient && tcpext.HasToken(f)
	if !b.loop.hasToken {
		return nil
	}

	token, request, err := tcpext.CutToken(f.Body)
	if err != nil {
		return err
	}
	if strings.TrimPrefix(b.loop.bearer, "Bearer ") != string(token) {
		b.loop.bearer = "Bearer " + string(token)
	}
	f.Body = request
	return nil
}

// authorizationOf returns the Authorization header for a frame, or "". An Authenticate command sets the default
// credentials for all later frames that carry none. As on a real TCP server, even wrong credentials become the default.
func (b *Bridge) authorizationOf(f *messages.Frame) (string, error) {
	l, isLogin := &b.loop, f.Command == messages.Authenticate
	switch {
	case l.hasToken && b.cfg.RejectTokens != nil:
		return "", rpc.NewStatus(rpc.Unauthenticated, b.cfg.RejectTokens.Error())
	case l.hasToken: // use the token for this request only; unlike a password, it never becomes the default
		return l.bearer, nil
	case !f.HasCredentials && isLogin:
		return "", nil
	case !f.HasCredentials:
		return l.login, nil
	case bytes.IndexByte(f.Login, ':') >= 0: // Basic auth is "user:password", so the name would be cut short
		if isLogin {
			l.login = nobody
		}
		return "", rpc.NewStatus(rpc.Unauthenticated, "a user name cannot contain a colon over gRPC")
	}

	if login, password, ok := strings.Cut(l.credentials, ":"); !ok || login != string(f.Login) || password != string(f.Password) {
		l.credentials = string(f.Login) + ":" + string(f.Password)
		l.authorization = "Basic " + base64.StdEncoding.EncodeToString([]byte(l.credentials))
	}
	if isLogin {
		l.login = l.authorization
	}
	return l.authorization, nil
}

// nobody is the Authorization header for an empty login and password, which servers reject.
const nobody = "Basic Og=="
