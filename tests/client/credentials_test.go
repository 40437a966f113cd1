package client_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

func TestAuthenticateChecksTheCredentialsAtConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		srv, err := server.Start(server.Config{Listen: network.Listen})
		require.NoError(t, err)
		dialer := eventstore.WithDialer(network.Dial)
		good := strings.Replace(srv.URL(), "tcp://", "tcp://admin:changeit@", 1)
		c, err := eventstore.Connect(t.Context(), good, dialer, eventstore.WithAuthenticate())
		require.NoError(t, err)
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Close())

		begun := time.Now()
		_, err = eventstore.Connect(t.Context(), good+"?authenticate=true", dialer, eventstore.WithCredentials("admin", "s3cret"))
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.NotContains(t, err.Error(), "s3cret")
		require.Equal(t, 3*time.Second, time.Since(begun), "a new server may reject correct credentials for a while")

		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(short, good, dialer, eventstore.WithAuthenticate(), eventstore.WithCredentials("admin", "s3cret"))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "the server rejected the credentials")

		_, err = eventstore.Connect(t.Context(), srv.URL(), dialer, eventstore.WithAuthenticate())
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.NoError(t, srv.Close())
	})
}

// fresh plays a server that does not know its users yet. It rejects or ignores every request until known is true.
func fresh(known *atomic.Bool, dropped bool) func(p *scripted.Peer) {
	return scripted.Identified(func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			switch {
			case known.Load() && f.Command == messages.Ping:
				p.Send(messages.Pong, f.ID, "")
			case !dropped:
				p.Send(messages.NotAuthenticated, f.ID, "Not Authenticated")
			}
			return true
		})
	})
}

// A server that has just started rejects correct credentials. The client waits, so that Connect and calls after a
// reconnect do not fail.
func TestClientWaitsUntilTheServerKnowsItsUsers(t *testing.T) {
	for name, dropped := range map[string]bool{"it rejects requests": false, "it does not reply": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var known atomic.Bool
				l := &line{Network: scripted.Listen(t, fresh(&known, dropped))}
				begun := time.Now()
				later := func() {
					known.Store(false)
					time.AfterFunc(1700*time.Millisecond, func() { known.Store(true) })
				}
				later()
				c, err := eventstore.Connect(t.Context(), "tcp://a:b@"+scripted.Addr, eventstore.WithDialer(l.Dial), eventstore.WithAuthenticate())
				require.NoError(t, err)
				require.Equal(t, 2*time.Second, time.Since(begun))
				time.Sleep(time.Minute)
				later()
				begun = time.Now()
				l.cut()
				require.NoError(t, c.Ping(t.Context()))
				require.Equal(t, 2*time.Second, time.Since(begun))
				require.NoError(t, c.Close())
			})
		})
	}
}

// After the first reconnect the client waits 3 s for the server to accept the credentials. After later reconnects it
// waits only 500 ms.
func TestWrongCredentialsAreRetriedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var known atomic.Bool
		l := &line{Network: scripted.Listen(t, fresh(&known, false))}
		c, err := eventstore.Connect(t.Context(), "tcp://a:b@"+scripted.Addr, eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		for _, want := range []time.Duration{3 * time.Second, 500 * time.Millisecond} {
			time.Sleep(time.Minute)
			begun := time.Now()
			l.cut()
			synctest.Wait()
			require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
			require.Equal(t, want, time.Since(begun))
		}
		require.NoError(t, c.Close())
	})
}

// The password changes while the client is connected. The rejected call is repeated with the new password, which all
// later calls use too.
func TestNewCredentialsAreUsed(t *testing.T) {
	password, asked := "old", 0
	serve := func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			reply := messages.NotAuthenticated
			if string(f.Password) == password {
				reply = messages.Pong
			}
			p.Send(reply, f.ID, "")
			return true
		})
	}
	supply := eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		asked++
		if password == "none" {
			return "", "", errors.New("the vault is closed")
		}
		return "user", password, nil
	})
	play(t, serve, func(t *testing.T, c *eventstore.Client) {
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, 1, asked)
		password = "new"
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, 2, asked)
		_, err := c.Call(t.Context(), messages.Raw(messages.Ping, nil), eventstore.As("user", "own"))
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.Equal(t, 2, asked, "the function is not called for the credentials of a call")
		password = "none"
		begun := time.Now()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
		require.InDelta(t, 3, time.Since(begun).Seconds(), 1.2, "the function may return the new password a little later")
		asked, begun = 0, time.Now()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
		require.Equal(t, 1, asked)
		require.Zero(t, time.Since(begun), "the client waits only once for another password")
		password = "newest"
		require.NoError(t, c.Ping(t.Context()))
	}, supply, eventstore.WithCredentials("user", "unused"))
}

// The client calls the function on its own goroutines, where a panic ended the program.
func TestAPanicOfTheCredentialsFunctionBecomesAnError(t *testing.T) {
	var panics atomic.Bool
	supply := eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		if panics.Load() {
			panic("a mistake")
		}
		return "user", "password", nil
	})
	requirePanic := func(t *testing.T, err error) {
		t.Helper()
		var p *eventstore.PanicError
		require.ErrorAs(t, err, &p)
		require.Equal(t, "a mistake", p.Value)
	}
	var last atomic.Pointer[scripted.Peer]
	play(t, func(p *scripted.Peer) {
		last.Store(p)
		alive(p, func(f messages.Frame) bool {
			reply := messages.Pong
			if panics.Load() {
				reply = messages.NotAuthenticated
			}
			p.Send(reply, f.ID, "")
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		panics.Store(true)
		begun := time.Now()
		_, appendErr := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1)).Wait(t.Context())
		_, openErr := private.Session(c).Open(t.Context(), subscribe, window)
		for _, err := range []error{c.Ping(t.Context()), appendErr, openErr} {
			requirePanic(t, err)
			require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		}
		require.Zero(t, time.Since(begun))

		require.NoError(t, last.Load().Conn.Close())
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		requirePanic(t, c.Ping(ctx))
		requirePanic(t, connectOnce(t, "tcp://"+scripted.Addr, supply))

		panics.Store(false)
		require.NoError(t, c.Ping(t.Context()))
	}, supply)
}

// A source of credentials or addresses that hangs once delays the client only for the time of WithTimeout.
func TestClientContinuesAfterASourceThatHangs(t *testing.T) {
	hang := func(asked *atomic.Int64, ctx context.Context) error {
		if asked.Add(1) != 2 {
			return nil
		}
		<-ctx.Done()
		return ctx.Err()
	}
	for name, option := range map[string]func(addr string, asked *atomic.Int64) eventstore.Option{
		"WithCredentialsFunc": func(_ string, asked *atomic.Int64) eventstore.Option {
			return eventstore.WithCredentialsFunc(func(ctx context.Context) (user, password string, err error) {
				return "admin", "changeit", hang(asked, ctx)
			})
		},
		"WithResolver": func(addr string, asked *atomic.Int64) eventstore.Option {
			return eventstore.WithResolver(resolver(func(ctx context.Context) (string, error) { return addr, hang(asked, ctx) }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				srv, err := server.Start(server.Config{Listen: network.Listen})
				require.NoError(t, err)
				defer func() { require.NoError(t, srv.Close()) }()
				var last net.Conn
				var asked atomic.Int64
				c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(func(ctx context.Context, n, addr string) (net.Conn, error) {
					c, err := network.Dial(ctx, n, addr)
					last = c
					return c, err
				}), option(strings.TrimPrefix(srv.URL(), "tcp://"), &asked))
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				require.NoError(t, last.Close())
				begun := time.Now()
				require.NoError(t, c.Ping(t.Context()))
				require.InDelta(t, 7, time.Since(begun).Seconds(), 1)
				require.EqualValues(t, 3, asked.Load())
			})
		})
	}
}

type resolver func(ctx context.Context) (string, error)

func (r resolver) Resolve(ctx context.Context) (string, error) { return r(ctx) }

func TestConnectFailsWithoutCredentials(t *testing.T) {
	err := connectOnce(t, "tcp://a:b@127.0.0.1:1", eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		return "", "", errors.New("the vault is closed")
	}))
	require.ErrorContains(t, err, "the vault is closed")
	_, err = eventstore.Connect(t.Context(), "tcp://127.0.0.1:1", eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		return strings.Repeat("x", 300), "y", nil
	}))
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, "the login has 300 bytes")
}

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

// A server that closes the connection says why in its last message. The error has this reason.
func TestTheLastMessageOfTheServerIsInTheError(t *testing.T) {
	const says = `Received bad network package. Error: no.`
	closes := func(p *scripted.Peer) {
		alive(p, func(messages.Frame) bool {
			p.Send(messages.BadRequest, messages.ID{}, says+"\n  at EventStore.Core")
			return false
		})
	}
	play(t, closes, func(t *testing.T, c *eventstore.Client) {
		for _, call := range []func(ctx context.Context) error{
			c.Ping,
			func(ctx context.Context) error { _, err := private.Session(c).Open(ctx, subscribe, window); return err },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			err := call(ctx)
			cancel()
			require.ErrorContains(t, err, says)
			require.NotContains(t, err.Error(), "EventStore.Core")
		}
	})
	synctest.Test(t, func(t *testing.T) {
		network := scripted.Listen(t, scripted.Identified(closes))
		_, err := eventstore.Connect(t.Context(), "tcp://a:b@"+scripted.Addr, eventstore.WithDialer(network.Dial), eventstore.WithAuthenticate())
		require.ErrorContains(t, err, says)
	})
}
