package client_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

// strict plays a server from 20.6 on. It closes the connection after credentials that it cannot read.
func strict(p *scripted.Peer) {
	alive(p, func(f messages.Frame) bool {
		switch {
		case len(f.Login) > 127 || len(f.Password) > 127 || len(f.Login) > 0 && f.Login[0] >= 0x80:
			p.Send(messages.BadRequest, messages.ID{}, "Received bad network package. Error: Login length must be less than 127 bytes.\n  at EventStore.Core")
			return false
		case f.Command == messages.Ping:
			p.Send(messages.Pong, f.ID, "")
		default:
			p.Send(f.Command+1, f.ID, "")
		}
		return true
	})
}

// Servers from 20.6 on close the connection after some credentials. The client does not send these, and names the
// limit.
func TestCredentialsThatNewerServersCannotRead(t *testing.T) {
	for name, tt := range map[string]struct{ login, password, says string }{
		"login":                     {strings.Repeat("x", 128), "p", "the user name is 128 bytes long, but servers from 20.6 on allow at most 127"},
		"password":                  {"u", strings.Repeat("x", 200), "the password is 200 bytes long, but servers from 20.6 on allow at most 127"},
		"first letter beyond ASCII": {"üser", "p", "the user name begins with a non-ASCII character"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, strict, func(t *testing.T, c *eventstore.Client) {
				as := eventstore.As(tt.login, tt.password)
				_, appendErr := c.Append(t.Context(), "s", eventstore.Any, numbered(1), as)
				_, asyncErr := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1), as).Wait(t.Context())
				_, readErr := c.ReadEvent(t.Context(), "s", eventstore.Start, as)
				_, openErr := private.Session(c, as).Open(t.Context(), subscribe, window)
				for _, err := range []error{appendErr, asyncErr, readErr, openErr, c.Authenticate(t.Context(), as)} {
					require.ErrorIs(t, err, eventstore.ErrArgument)
					require.ErrorContains(t, err, tt.says)
				}
				require.NoError(t, c.Authenticate(t.Context(), eventstore.As(strings.Repeat("x", 127), strings.Repeat("ü", 63))))
				require.Zero(t, c.Stats().Reconnects)
			})
			synctest.Test(t, func(t *testing.T) {
				network := scripted.Listen(t, scripted.Identified(strict))
				begun := time.Now()
				_, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial), eventstore.WithCredentials(tt.login, tt.password))
				require.ErrorIs(t, err, eventstore.ErrArgument)
				require.ErrorContains(t, err, tt.says)
				require.Zero(t, time.Since(begun))
			})
		})
	}
}

// The client gets new credentials after the server has rejected the old ones, and does not send them either.
func TestNewCredentialsThatNewerServersCannotRead(t *testing.T) {
	password := "old"
	supply := eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) { return "user", password, nil })
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			require.LessOrEqual(t, len(f.Password), 127)
			p.Send(messages.NotAuthenticated, f.ID, "Not Authenticated")
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		password = strings.Repeat("x", 128)
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrArgument)
	}, supply)
}

// Older servers accept logins and passwords of up to 255 bytes, and any letters.
func TestLongCredentialsForOlderServers(t *testing.T) {
	login, password := "ü"+strings.Repeat("x", 253), strings.Repeat("x", 255)
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if f.Command == messages.FilteredReadAllEventsForward {
				p.Send(messages.BadRequest, f.ID, "")
			} else {
				require.Equal(t, login, string(f.Login))
				require.Equal(t, password, string(f.Password))
				p.Send(messages.Pong, f.ID, "")
			}
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		require.NoError(t, c.Ping(t.Context()))
	}, eventstore.WithCredentials(login, password))
}
