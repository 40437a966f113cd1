package client_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// The hooks are called in this order, from the first attempt to connect to the end of a call.
func TestHooksAreCalledInOrder(t *testing.T) {
	w := new(hookLog)
	serve := func(p *scripted.Peer) {
		asked := 0
		for {
			f, err := p.Reader.Next()
			switch {
			case err != nil:
				return
			case f.Command == messages.HeartbeatRequest:
				id := f.ID
				time.Sleep(30 * time.Millisecond)
				p.Send(messages.HeartbeatResponse, id, "")
			case f.Command == messages.Ping && p.Number == 1:
				if asked++; asked == 1 {
					reason := pb.NotHandled_NotReady
					p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{Reason: &reason}))
					continue
				}
				p.Send(messages.Pong, f.ID, "four")
				p.Send(messages.Pong, f.ID, "late!")
			case f.Command == messages.WriteEvents && p.Number == 1:
				return // close the connection
			case f.Command == messages.WriteEvents:
				stored(p, f.ID)
			}
		}
	}
	play(t, serve, func(t *testing.T, c *eventstore.Client) {
		const at = scripted.Addr
		require.Equal(t, []string{"dial " + at + " 0s: <nil>", "connect " + at}, w.take())
		require.NoError(t, c.Ping(t.Context()))
		require.ElementsMatch(t, []string{ // the last two come from different goroutines
			"start Ping",
			"retry Ping after 1 and 100ms: the server is not ready",
			"end Ping at " + at + ", attempts 2, sent 0, received 4, 100ms: <nil>",
			"late " + at + " Pong 5",
		}, w.take())
		require.EqualValues(t, 1, c.Stats().LateFrames)
		time.Sleep(3 * time.Second)
		require.Equal(t, []string{"heartbeat " + at + " 30ms"}, w.take())
		require.Equal(t, 30*time.Millisecond, c.Stats().RoundTrip)

		_, err := c.AppendAsync(t.Context(), "s", eventstore.NoStream, numbered(1)).Wait(t.Context())
		require.NoError(t, err)
		lines := w.take()
		require.Len(t, lines, 6)
		require.Equal(t, "start WriteEvents", lines[0])
		require.ElementsMatch(t, []string{ // these come from different goroutines
			"retry WriteEvents after 1 and 0s: connection lost: " + at + ": closed by the server",
			"disconnect " + at + ": connection lost: " + at + ": closed by the server",
			"dial " + at + " 0s: <nil>",
			"connect " + at,
			"end WriteEvents at " + at + ", attempts 2, sent 9, received 12, 0s: <nil>",
		}, lines[1:])
		s := c.Stats()
		require.EqualValues(t, 1, s.Reconnects)
		require.EqualValues(t, 1, s.LateFrames, "of both connections")
		require.Greater(t, s.Sent, int64(100))
		require.Greater(t, s.Received, int64(50))

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Error(t, c.Ping(ctx))
		require.Equal(t, []string{"start Ping", "end Ping at " + at + ", attempts 1, sent 0, received 0, 1s: context deadline exceeded"}, w.take())
	}, eventstore.WithHooks(w))
}

// stuck implements hooks that do not return. They must not delay calls or the connection.
type stuck struct{ forever chan struct{} }

func (s stuck) OnHeartbeat(eventstore.HeartbeatInfo) { <-s.forever }
func (s stuck) OnRetry(eventstore.RetryInfo)         { <-s.forever }
func (s stuck) OnLateFrame(eventstore.LateFrameInfo) { <-s.forever }

func TestSlowHooksDoNotDelayCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := stuck{forever: make(chan struct{})}
		network := scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			alive(p, func(f messages.Frame) bool {
				p.Send(messages.Pong, f.ID, "")
				p.Send(messages.Pong, f.ID, "late")
				return true
			})
		}))
		c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial), eventstore.WithHooks(s))
		require.NoError(t, err)
		for range 3000 {
			require.NoError(t, c.Ping(t.Context()))
		}
		time.Sleep(time.Minute)
		require.Equal(t, eventstore.Connected, c.State().Phase)
		close(s.forever)
		require.NoError(t, c.Close())
	})
}

func TestInvalidHookIsRejected(t *testing.T) {
	for _, h := range []eventstore.Hook{42, nil, func() {}} {
		_, err := eventstore.Connect(t.Context(), "tcp://127.0.0.1:1", eventstore.WithHooks(h))
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, "implements none of the hook interfaces")
	}
}

func TestWithHooksKeepsItsHooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dialed atomic.Bool
		hooks := []eventstore.Hook{dials(func(eventstore.DialInfo) { dialed.Store(true) })}
		option := eventstore.WithHooks(hooks...)
		hooks[0] = dials(func(eventstore.DialInfo) {})

		eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, option)
		require.True(t, dialed.Load())
	})
}

type spanKey struct{}

// spans is a tracer. It numbers the calls, and finds the parent of each in its context.
type spans struct {
	mu    sync.Mutex
	last  int
	open  map[int]eventstore.CallStartInfo
	ended []string
}

func (s *spans) TraceCallStart(ctx context.Context, info eventstore.CallStartInfo) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	s.open[s.last] = info
	parent, _ := ctx.Value(spanKey{}).(string)
	return context.WithValue(ctx, spanKey{}, fmt.Sprintf("%s>%d", parent, s.last))
}

func (s *spans) TraceCallEnd(ctx context.Context, info eventstore.CallEndInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = append(s.ended, fmt.Sprintf("%s %s %q", ctx.Value(spanKey{}), info.Command, info.Stream))
}

func TestTraceCallMatchesStartsWithEnds(t *testing.T) {
	s := &spans{open: make(map[int]eventstore.CallStartInfo)}
	c := embedded(t, eventstore.WithHooks(s))
	ctx := context.WithValue(t.Context(), spanKey{}, "request")

	pending := c.AppendAsync(ctx, "orders", eventstore.NoStream, numbered(1))
	require.NoError(t, c.Ping(ctx))
	_, err := pending.Wait(t.Context())
	require.NoError(t, err)
	for _, err := range c.ReadStream(ctx, "orders", eventstore.Start) {
		require.NoError(t, err)
	}
	for _, err := range c.ReadAll(ctx, eventstore.Start) {
		require.NoError(t, err)
	}
	_, err = c.Delete(ctx, "orders", eventstore.Any)
	require.NoError(t, err)

	require.Equal(t, []string{
		`request>2 Ping ""`,
		`request>1 WriteEvents "orders"`, // Wait reports the end of the call
		`request>3 ReadStreamEventsForward "orders"`,
		`request>4 ReadAllEventsForward "$all"`,
		`request>5 ReadAllEventsForward "$all"`, // the empty page at the end
		`request>6 ReadEvent "$$orders"`,
		`request>7 DeleteStream "orders"`,
	}, s.ended)
	require.Equal(t, messages.WriteEvents, s.open[1].Command)
	require.Equal(t, "orders", s.open[1].Stream)
}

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
