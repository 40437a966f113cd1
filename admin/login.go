package admin

import (
	"cmp"
	"context"
	"fmt"
	"net"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/secure"
)

// As returns a copy of a whose requests have this login and password. They replace the password or the token of New,
// and the credentials of WithClient. A copy costs little, so it can be used for one call.
func (a *Admin) As(user, password string) *Admin {
	with := *a
	with.side.Token = nil
	with.side.Credentials = func(context.Context) (string, string, error) {
		if user == "" || password == "" {
			return "", "", fmt.Errorf("%w: As: the login or the password is empty", eventstore.ErrArgument)
		}
		return user, password, nil
	}
	with.login = eventstore.As(user, password)
	return &with
}

// AsToken is As for a bearer token, such as one of OAuth. Without TLS, it is sent only to a loopback address.
func (a *Admin) AsToken(token string) *Admin {
	with := *a
	valid, invalid := secure.Token(token)
	with.side.Token = func(context.Context) (string, error) {
		if invalid != nil {
			return "", fmt.Errorf("%w: AsToken: %w", eventstore.ErrArgument, invalid)
		}
		return valid, nil
	}
	with.login = eventstore.AsToken(token)
	with.connect = func(ctx context.Context, more ...eventstore.Option) (*eventstore.Client, error) {
		// This fails for a target for TCP, so that streams are read over HTTP.
		return a.connect(ctx, append([]eventstore.Option{eventstore.WithTokenFunc(with.side.Token)}, more...)...)
	}
	return &with
}

// dialError says that a node could not be reached, so that the request can go to another node.
type dialError struct{ error }

func (e *dialError) Unwrap() error { return e.error }

func (a *Admin) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	addr = cmp.Or(a.dialAt, addr)
	if a.side.Token != nil && a.side.TLS == nil {
		if err := secure.CheckPlainToken(addr); err != nil {
			return nil, &dialError{fmt.Errorf("%w: %w", eventstore.ErrArgument, err)}
		}
	}
	c, err := a.side.Dial(ctx, network, addr)
	if err != nil {
		return nil, &dialError{err}
	}
	return c, nil
}
