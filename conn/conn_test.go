package conn_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

// dialer returns a configuration to dial a scripted server with.
func dialer(network *memnet.Network) conn.Config {
	return conn.Config{
		Addr: scripted.Addr, Dial: network.Dial, Name: "test",
		Timeout: 7 * time.Second, HeartbeatInterval: 2 * time.Second, HeartbeatTimeout: 1500 * time.Millisecond,
	}
}

type outcome struct {
	command messages.Command
	body    string
	err     error
}

// waiter collects the replies and the error of a request. It has room for all that a test expects.
type waiter chan outcome

func (w waiter) Reply(c messages.Command, body []byte) { w <- outcome{command: c, body: string(body)} }
func (w waiter) End(err error)                         { w <- outcome{err: err} }

func call(c *conn.Conn, body string) (waiter, conn.Ticket, error) {
	w := make(waiter, 4)
	k := c.NextTicket()
	return w, k, c.Call(k, messages.Raw(messages.Ping, []byte(body)), nil, w, false)
}

func TestRepliesAreMatchedByCorrelationIDInAnyOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			first := p.Want(messages.Ping)
			id, body := first.ID, string(first.Body) // valid until the next frame
			second := p.Want(messages.Ping)
			p.Send(messages.Pong, second.ID, string(second.Body))
			p.Send(messages.Pong, id, body)
			p.Send(messages.Pong, id, "a second reply")
			p.Send(messages.Pong, messages.ID{9}, "an unknown id")
			scripted.Drain(p)
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		a, _, err := call(c, "a")
		require.NoError(t, err)
		b, _, err := call(c, "b")
		require.NoError(t, err)
		require.Equal(t, outcome{command: messages.Pong, body: "a"}, <-a)
		require.Equal(t, outcome{command: messages.Pong, body: "b"}, <-b)
		synctest.Wait()
		require.EqualValues(t, 2, c.LateFrames())
		c.Close()
		require.ErrorIs(t, c.Err(), conn.ErrClosed)
		require.Empty(t, a, "the waiter of a call with a reply does not get the end")
	})
}

func TestAnOlderServerIsIdentifiedByItsBadRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, func(p *scripted.Peer) {
			p.Send(messages.BadRequest, p.Want(messages.IdentifyClient).ID, "Could not unwrap network package for command 245.\n")
			scripted.Drain(p)
		}))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		require.True(t, c.Numbers32())
		c.Close()
	})
}

func TestDurationsThatAreLeftOutHaveDefaults(t *testing.T) {
	for _, unset := range []time.Duration{0, -time.Second} {
		synctest.Test(t, func(t *testing.T) {
			cfg := dialer(scripted.Listen(t, scripted.Identified(scripted.Drain)))
			cfg.Timeout, cfg.HeartbeatInterval, cfg.HeartbeatTimeout = unset, unset, unset
			began := time.Now()
			c, err := conn.Dial(t.Context(), cfg)
			require.NoError(t, err)
			<-c.Done()
			require.ErrorIs(t, c.Err(), conn.ErrHeartbeatTimeout)
			require.Equal(t, 3500*time.Millisecond, time.Since(began))

			cfg.Dial, cfg.HeartbeatInterval = scripted.Listen(t, scripted.Drain).Dial, time.Hour
			_, err = conn.Dial(t.Context(), cfg)
			require.ErrorContains(t, err, "did not answer IdentifyClient within 7s")
		})
	}
}

// The server sends nothing on its own for an hour of virtual time, but replies to each heartbeat. The connection stays
// open.
func TestHeartbeatsKeepAnIdleConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked []time.Duration
		start := time.Now()
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			for {
				f, err := p.Reader.Next()
				if err != nil {
					return
				}
				if f.Command == messages.HeartbeatRequest {
					asked = append(asked, time.Since(start))
					p.Send(messages.HeartbeatResponse, f.ID, "")
				}
			}
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		time.Sleep(time.Hour + time.Second) // virtual
		require.NoError(t, c.Err())
		c.Close()
		synctest.Wait()
		require.Len(t, asked, 1800)
		for i, at := range asked {
			require.Equal(t, time.Duration(i+1)*2*time.Second, at)
		}
	})
}

// The server stops sending. The client sends a heartbeat after 2 s, and ends the connection at exactly 3.5 s. The
// waiting call gets the cause.
func TestASilentServerEndsTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(scripted.Drain)))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		start := time.Now()
		w, _, err := call(c, "")
		require.NoError(t, err)
		got := <-w
		require.ErrorIs(t, got.err, conn.ErrHeartbeatTimeout)
		require.ErrorIs(t, got.err, conn.ErrLost)
		require.ErrorContains(t, got.err, scripted.Addr)
		require.Equal(t, 3500*time.Millisecond, time.Since(start))
		<-c.Done()
	})
}

// slowWaiter needs some time for each reply.
type slowWaiter struct {
	waiter
	takes time.Duration
}

func (w slowWaiter) Reply(command messages.Command, body []byte) {
	time.Sleep(w.takes) // virtual
	w.waiter.Reply(command, body)
}

// While the read loop handles a reply, the server's frames wait in the socket. That must not count as silence. When the
// server really is silent after that, the client notices it after the usual time.
func TestASlowReadLoopIsNotASilentServer(t *testing.T) {
	for _, ms := range []int{1000, 1999, 2001, 3400, 3499, 3501, 4999, 5001, 6600} {
		takes := time.Duration(ms) * time.Millisecond
		synctest.Test(t, func(t *testing.T) {
			cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
				for pings := 0; pings < 2; {
					switch f := p.Next(); f.Command {
					case messages.HeartbeatRequest:
						p.Send(messages.HeartbeatResponse, f.ID, "")
					default:
						pings++
						p.Send(messages.Pong, f.ID, "")
					}
				}
				scripted.Drain(p)
			})))
			cfg.Timeout = time.Minute
			c, err := conn.Dial(t.Context(), cfg)
			require.NoError(t, err)
			w := slowWaiter{make(waiter, 1), takes}
			require.NoError(t, c.Call(c.NextTicket(), messages.Raw(messages.Ping, nil), nil, w, false))
			require.NoError(t, (<-w.waiter).err, "%v", takes)
			require.NoError(t, c.Err())
			last, _, err := call(c, "")
			require.NoError(t, err)
			require.NoError(t, (<-last).err, "%v", takes)
			start := time.Now()
			<-c.Done()
			require.ErrorIs(t, c.Err(), conn.ErrHeartbeatTimeout)
			require.Equal(t, 3500*time.Millisecond, time.Since(start), "%v", takes)
		})
	}
}

// Any byte shows that the server is alive. A frame that arrives slowly, for a minute, keeps the connection open.
func TestAnIncompleteFrameKeepsTheConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			b, err := messages.AppendFrame(nil, messages.ID{1}, nil, messages.Raw(messages.Pong, make([]byte, 100)))
			require.NoError(t, err)
			for i := range b {
				time.Sleep(time.Second)
				if _, err := p.Conn.Write(b[i : i+1]); err != nil {
					return
				}
			}
			scripted.Drain(p)
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, c.Err())
		c.Close()
	})
}

// The server does not read, so a write of the client blocks. The reply to the server's heartbeat is written before the
// queued requests.
func TestHeartbeatRepliesAreWrittenBeforeQueuedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 64
		answered := -1
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			p.Send(messages.HeartbeatRequest, messages.ID{7}, "")
			time.Sleep(time.Second) // lets the client fill the network
			for i := range calls + 1 {
				if f := p.Next(); f.Command == messages.HeartbeatResponse {
					require.Equal(t, messages.ID{7}, f.ID)
					answered = i
				}
			}
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		synctest.Wait()
		for range calls {
			_, _, err := call(c, strings.Repeat("x", 256<<10))
			require.NoError(t, err)
		}
		<-c.Done()
		require.GreaterOrEqual(t, answered, 0)
		require.LessOrEqual(t, answered, 2, "of %d frames of 256 KiB that were queued", calls)
	})
}

func TestEveryCallTimesOutExactly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			for { // replies to heartbeats only
				f, err := p.Reader.Next()
				if err != nil {
					return
				}
				if f.Command == messages.HeartbeatRequest {
					p.Send(messages.HeartbeatResponse, f.ID, "")
				}
			}
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		var waiters []waiter
		var sent []time.Time
		for range 20 {
			w, _, err := call(c, "")
			require.NoError(t, err)
			waiters, sent = append(waiters, w), append(sent, time.Now())
			time.Sleep(333 * time.Millisecond)
		}
		for i, w := range waiters {
			got := <-w
			require.ErrorIs(t, got.err, conn.ErrTimeout)
			require.Equal(t, sent[i].Add(7*time.Second), time.Now())
		}
		untimed := make(waiter, 1)
		require.NoError(t, c.Call(c.NextTicket(), messages.Raw(messages.ScavengeDatabase, nil), nil, untimed, true))
		time.Sleep(time.Hour)
		require.Empty(t, untimed)
		c.Close()
		require.ErrorIs(t, (<-untimed).err, conn.ErrClosed)
	})
}

func TestForgottenCallsGetNoReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			f := p.Want(messages.Ping)
			time.Sleep(time.Second)
			p.Send(messages.Pong, f.ID, "late")
			scripted.Drain(p)
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		w, k, err := call(c, "")
		require.NoError(t, err)
		require.True(t, c.Forget(k))
		require.False(t, c.Forget(k))
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 1, c.LateFrames())
		c.Close()
		require.Empty(t, w)
	})
}

func TestTheFirstCauseOfTheEndIsKept(t *testing.T) {
	tests := []struct {
		name string
		play func(p *scripted.Peer)
		is   error
		says string
	}{
		{"the server closes", func(*scripted.Peer) {}, io.EOF, "closed by the server"},
		{"reset", func(p *scripted.Peer) { p.Conn.(*memnet.Conn).Reset() }, conn.ErrLost, "reset"},
		{"garbage", func(p *scripted.Peer) { _, _ = p.Conn.Write([]byte("\xff\xff\xff\xff")); scripted.Drain(p) }, messages.ErrMalformed, "announces -1 bytes"},
		{"a frame too large", func(p *scripted.Peer) { _, _ = p.Conn.Write([]byte("\x01\x00\x00\x04")); scripted.Drain(p) }, messages.ErrFrameTooLarge, "67108865"},
		{"a frame too short", func(p *scripted.Peer) { _, _ = p.Conn.Write([]byte("\x02\x00\x00\x00\x01\x02")); scripted.Drain(p) }, messages.ErrMalformed, "2 bytes"},
		{"bad request without an id", func(p *scripted.Peer) { p.Send(messages.BadRequest, messages.ID{}, "go away"); scripted.Drain(p) }, conn.ErrLost, `"go away"`},
		{"cut inside a frame", func(p *scripted.Peer) { _, _ = p.Conn.Write([]byte("\x20\x00\x00\x00\x01")) }, io.ErrUnexpectedEOF, "after 5 bytes"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
					p.Want(messages.Ping)
					p.Want(messages.Ping)
					tt.play(p)
				})))
				c, err := conn.Dial(t.Context(), cfg)
				require.NoError(t, err)
				one, _, err := call(c, "")
				require.NoError(t, err)
				two, _, err := call(c, "")
				require.NoError(t, err)
				<-c.Done()
				for _, err := range []error{(<-one).err, (<-two).err, c.Err()} {
					require.ErrorIs(t, err, conn.ErrLost)
					require.ErrorIs(t, err, tt.is)
					require.ErrorContains(t, err, tt.says)
				}
				_, _, err = call(c, "")
				require.Equal(t, c.Err(), err)
				c.Close()
				require.ErrorIs(t, c.Err(), tt.is, "Close does not change the cause")
			})
		})
	}
}

func TestExchangesGetAllFramesInOrderAndThenTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			id := p.Want(messages.SubscribeToStream).ID
			for _, body := range []string{"1", "2", "3"} {
				p.Send(messages.StreamEventAppeared, id, body)
			}
			require.Equal(t, id, p.Want(messages.UnsubscribeFromStream).ID)
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		w, k := make(waiter, 4), c.NextTicket()
		require.NoError(t, c.Open(k, messages.Raw(messages.SubscribeToStream, nil), nil, w))
		for _, body := range []string{"1", "2", "3"} {
			require.Equal(t, body, (<-w).body)
		}
		require.NoError(t, c.Send(k, messages.Raw(messages.UnsubscribeFromStream, nil), nil))
		require.ErrorIs(t, (<-w).err, io.EOF)
		<-c.Done()
	})
}

func TestARequestThatCannotBeEncodedIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
			p.Send(messages.Pong, p.Want(messages.Ping).ID, "")
			scripted.Drain(p)
		})))
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		_, _, err = call(c, strings.Repeat("x", messages.MaxFrame))
		require.ErrorIs(t, err, messages.ErrFrameTooLarge)
		require.NoError(t, c.Err())
		w, _, err := call(c, "small")
		require.NoError(t, err)
		require.NoError(t, (<-w).err)
		c.Close()
	})
}

func TestARequestThatCannotBeEncodedDoesNotShortenTheNextTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Identified(scripted.Drain)))
		cfg.HeartbeatInterval = time.Hour // a heartbeat would wake the write loop
		c, err := conn.Dial(t.Context(), cfg)
		require.NoError(t, err)
		defer c.Close()

		time.Sleep(time.Second) // virtual
		_, _, err = call(c, strings.Repeat("x", messages.MaxFrame))
		require.ErrorIs(t, err, messages.ErrFrameTooLarge)

		time.Sleep(5 * time.Second) // virtual
		start := time.Now()
		w, _, err := call(c, "small")
		require.NoError(t, err)
		require.ErrorIs(t, (<-w).err, conn.ErrTimeout)
		require.Equal(t, cfg.Timeout, time.Since(start))
	})
}

func TestDialEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := dialer(scripted.Listen(t, scripted.Drain))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start := time.Now()
		_, err := conn.Dial(ctx, cfg)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(start))

		_, err = conn.Dial(t.Context(), cfg)
		require.ErrorIs(t, err, conn.ErrHeartbeatTimeout, "the client notices a silent server before the timeout")
	})
}

func TestDialSaysWhatThePortSpeaksInstead(t *testing.T) {
	config := func(addr string) conn.Config {
		return conn.Config{
			Addr: strings.TrimPrefix(strings.TrimPrefix(addr, "http://"), "https://"),
			// So long that nobody overlooks a test that only passes after a timeout.
			Timeout: time.Minute, HeartbeatInterval: time.Minute, HeartbeatTimeout: time.Minute,
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	defer secure.Close()

	t.Run("HTTP", func(t *testing.T) {
		_, err := conn.Dial(ctx, config(web.URL))
		require.ErrorIs(t, err, conn.ErrRefused)
		require.ErrorContains(t, err, "this port speaks HTTP")
	})
	t.Run("TLS", func(t *testing.T) {
		_, err := conn.Dial(ctx, config(secure.URL))
		require.ErrorIs(t, err, conn.ErrRefused)
		require.ErrorContains(t, err, "TLS")
	})
	t.Run("HTTP instead of TLS", func(t *testing.T) {
		cfg := config(web.URL)
		cfg.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
		_, err := conn.Dial(ctx, cfg)
		require.ErrorIs(t, err, conn.ErrRefused)
		require.ErrorContains(t, err, "does not use TLS")
	})
	t.Run("unknown authority", func(t *testing.T) {
		cfg := config(secure.URL)
		cfg.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
		_, err := conn.Dial(ctx, cfg)
		require.ErrorIs(t, err, conn.ErrRefused)
		require.ErrorContains(t, err, "example.com", "the names of the certificate")
	})
	t.Run("TLS 1.0", func(t *testing.T) {
		old := httptest.NewUnstartedServer(http.NotFoundHandler())
		old.TLS = &tls.Config{MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS10}
		old.StartTLS()
		defer old.Close()
		cfg := config(old.URL)
		cfg.TLS = &tls.Config{InsecureSkipVerify: true}
		_, err := conn.Dial(ctx, cfg)
		require.ErrorContains(t, err, "WithTLS with the MinVersion tls.VersionTLS10")
		cfg.TLS.MinVersion = tls.VersionTLS10
		_, err = conn.Dial(ctx, cfg)
		require.ErrorContains(t, err, "this port speaks HTTP", "the advice gets past the handshake")
	})
	t.Run("connection refused", func(t *testing.T) {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		cfg := config(l.Addr().String())
		require.NoError(t, l.Close())
		_, err = conn.Dial(ctx, cfg)
		var cause syscall.Errno
		require.ErrorAs(t, err, &cause)
		require.EqualError(t, err, "connect to "+cfg.Addr+": "+cause.Error())
		require.True(t, sockerr.IsRefused(err), err)
		require.NotErrorIs(t, err, conn.ErrRefused)
	})
}

// failingWrites is a connection whose writes fail from a Ping on. A read that ends after that has taken a while.
type failingWrites struct {
	net.Conn
	failed chan struct{}
}

func (f *failingWrites) Write(b []byte) (int, error) {
	if messages.Command(b[4]) != messages.Ping {
		return f.Conn.Write(b)
	}
	close(f.failed)
	return 0, &net.OpError{Op: "write", Err: syscall.EPIPE}
}

func (f *failingWrites) Read(b []byte) (int, error) {
	n, err := f.Conn.Read(b)
	select {
	case <-f.failed:
		time.Sleep(time.Millisecond)
	default:
	}
	return n, err
}

// A server says why it closes a connection. A write fails before the client has read this message.
func TestTheReasonOfTheServerComesBeforeAFailedWrite(t *testing.T) {
	for name, tt := range map[string]struct{ last, says string }{
		"a reason":  {"the login is too long\n  at EventStore.Core", `rejected a request: "the login is too long"`},
		"no reason": {"", "write: broken pipe"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
					if tt.last != "" {
						time.Sleep(time.Second)
						p.Send(messages.BadRequest, messages.ID{}, tt.last)
					}
					scripted.Drain(p)
				}))
				cfg := dialer(network)
				cfg.Dial = func(ctx context.Context, kind, addr string) (net.Conn, error) {
					nc, err := network.Dial(ctx, kind, addr)
					return &failingWrites{nc, make(chan struct{})}, err
				}
				c, err := conn.Dial(t.Context(), cfg)
				require.NoError(t, err)
				time.Sleep(time.Second - time.Nanosecond)
				w, _, err := call(c, "")
				require.NoError(t, err)
				require.ErrorContains(t, (<-w).err, tt.says)
				<-c.Done()
			})
		})
	}
}
