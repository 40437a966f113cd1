package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

// closing closes a client in one of its hooks.
type closing struct {
	client atomic.Pointer[eventstore.Client]
	closed chan struct{}
}

func (c *closing) close() {
	if client := c.client.Swap(nil); client != nil {
		_ = client.Close()
		close(c.closed)
	}
}

type (
	closeOnDial       struct{ *closing }
	closeOnConnect    struct{ *closing }
	closeOnDisconnect struct{ *closing }
	closeOnRetry      struct{ *closing }
	closeOnCallEnd    struct{ *closing }
)

func (c closeOnDial) OnDial(eventstore.DialInfo)                   { c.close() }
func (c closeOnConnect) OnConnect(eventstore.ConnectInfo)          { c.close() }
func (c closeOnDisconnect) OnDisconnect(eventstore.DisconnectInfo) { c.close() }
func (c closeOnRetry) OnRetry(eventstore.RetryInfo)                { c.close() }
func (c closeOnCallEnd) OnCallEnd(eventstore.CallEndInfo)          { c.close() }

// Close returns in every function of the user that the client calls.
func TestCloseInsideAHook(t *testing.T) {
	for name, option := range map[string]func(c *closing) eventstore.Option{
		"OnDial":       func(c *closing) eventstore.Option { return eventstore.WithHooks(closeOnDial{c}) },
		"OnConnect":    func(c *closing) eventstore.Option { return eventstore.WithHooks(closeOnConnect{c}) },
		"OnDisconnect": func(c *closing) eventstore.Option { return eventstore.WithHooks(closeOnDisconnect{c}) },
		"OnRetry":      func(c *closing) eventstore.Option { return eventstore.WithHooks(closeOnRetry{c}) },
		"OnCallEnd":    func(c *closing) eventstore.Option { return eventstore.WithHooks(closeOnCallEnd{c}) },
		"WithCredentialsFunc": func(c *closing) eventstore.Option {
			return eventstore.WithCredentialsFunc(func(context.Context) (user, password string, err error) {
				c.close()
				return "admin", "changeit", nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
					if p.Number > 1 { // the first connection ends with the first request, which is then sent again
						alive(p, func(f messages.Frame) bool {
							p.Send(messages.Pong, f.ID, "")
							return true
						})
						return
					}
					p.Want(messages.Ping)
				}))
				c := &closing{closed: make(chan struct{})}
				client, err := eventstore.Connect(t.Context(), "tcp://server", eventstore.WithDialer(network.Dial), option(c))
				require.NoError(t, err)
				c.client.Store(client)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_ = client.Ping(ctx)
				select {
				case <-c.closed:
				case <-time.After(time.Minute):
					t.Fatal("Close does not return")
				}
			})
		})
	}
}

type closeOnCallStart struct{ *closing }

func (c closeOnCallStart) OnCallStart(eventstore.CallStartInfo) { c.close() }

// After a lost reply, the client looks for the append with calls of its own, on a goroutine that Close waits for.
func TestCloseInsideAHookForACallOfTheClient(t *testing.T) {
	for _, hook := range []func(*closing) eventstore.Hook{
		func(c *closing) eventstore.Hook { return closeOnCallStart{c} },
		func(c *closing) eventstore.Hook { return closeOnCallEnd{c} },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &closing{closed: make(chan struct{})}
			var client *eventstore.Client
			network := scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
				if p.Number > 1 {
					alive(p, func(messages.Frame) bool { return true })
					return
				}
				p.Want(messages.WriteEvents)
				c.client.Store(client)
			}))
			var err error
			client, err = eventstore.Connect(t.Context(), "tcp://server", eventstore.WithDialer(network.Dial), eventstore.WithHooks(hook(c)))
			require.NoError(t, err)
			_, err = client.Append(t.Context(), "s", eventstore.Any, numbered(1))
			require.ErrorIs(t, err, eventstore.ErrClosed)
			select {
			case <-c.closed:
			case <-time.After(time.Minute):
				t.Fatal("Close does not return")
			}
		})
	}
}
