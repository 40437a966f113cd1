package eventstoretest_test

import (
	"bytes"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/messages"
)

func TestClientHealsAfterCut(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := srv.Client(t)
			for n := range 3 {
				appendOne(t, c, "a", eventstore.ExpectedVersion(n-1))
				srv.Cut()
			}
			appendOne(t, c, "a", 2)
			requireEvents(t, srv, "a", 4)
		})
	}
}

func TestCutResetsBothSides(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := dial(t, srv, srv.URL())
			c.ping(t, 1)
			c.wantPong(t, 1)
			srv.Cut()
			_, err := c.next()
			require.True(t, sockerr.IsReset(err), err)
			srv.Cut() // no server listens there
		})
	}
}

func TestCutWhileAppending(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			const writers, each = 4, 25
			c := srv.Client(t)
			var running sync.WaitGroup
			for w := range writers {
				running.Go(func() {
					stream := string(rune('a' + w))
					for n := range each {
						_, err := c.Append(t.Context(), stream, eventstore.ExpectedVersion(n-1), []eventstore.EventData{{Type: "t"}})
						if err != nil {
							t.Errorf("append %d@%s: %v", n, stream, err)
							return
						}
						if w == 0 && n%8 == 0 {
							srv.Cut()
						}
					}
				})
			}
			running.Wait()
			for w := range writers {
				requireEvents(t, srv, string(rune('a'+w)), each)
			}
		})
	}
}

func TestHalfClose(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := dial(t, srv, srv.URL())
			for n := byte(1); n <= 100; n++ {
				c.ping(t, n)
			}
			for n := byte(1); n <= 100; n++ {
				c.wantPong(t, n)
			}
			require.NoError(t, c.Conn.(interface{ CloseWrite() error }).CloseWrite())
			c.wantEnd(t)
		})
	}
}

func TestLargeFramesPassUnchanged(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			remove := srv.Intercept(func(*eventstoretest.Frame) eventstoretest.Fault { return eventstoretest.Pass })
			for range 2 { // with and without an interceptor
				c := dial(t, srv, srv.URL())
				large := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)
				var sent sync.WaitGroup
				sent.Go(func() {
					b, _ := messages.AppendFrame(nil, id(1), nil, messages.Raw(messages.Ping, large))
					b, _ = messages.AppendFrame(b, id(2), nil, messages.Raw(messages.Ping, []byte("2")))
					_, _ = c.Write(b)
				})
				f, err := c.next()
				require.NoError(t, err)
				require.True(t, bytes.Equal(large, f.Body))
				c.wantPong(t, 2)
				sent.Wait()
				remove()
			}
		})
	}
}

func TestManyFramesKeepTheirOrder(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			const frames = 20_000
			c := dial(t, srv, srv.URL())
			var sent sync.WaitGroup
			sent.Go(func() {
				var b []byte
				for n := range frames {
					b, _ = messages.AppendFrame(b[:0], id(byte(n)), nil, messages.Raw(messages.Ping, bytes.Repeat([]byte{byte(n)}, n%100)))
					if n%7 == 0 { // in several writes
						_, _ = c.Write(b[:3])
						b = b[3:]
					}
					if _, err := c.Write(b); err != nil {
						t.Errorf("write %d: %v", n, err)
						return
					}
				}
			})
			for n := range frames {
				f, err := c.next()
				require.NoError(t, err)
				require.Equal(t, id(byte(n)), f.ID)
				require.Len(t, f.Body, n%100)
			}
			sent.Wait()
		})
	}
}

// Bytes that are not a valid frame reach the server, and its error reaches the client.
func TestGarbagePasses(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			for name, garbage := range map[string]string{
				"http":    "GET / HTTP/1.1\r\n\r\n",
				"zero":    "\x00\x00\x00\x00",
				"short":   "\x05\x00\x00\x00\x03\x00\x01\x02\x03",
				"endless": strings.Repeat("\xff", 100_000),
			} {
				t.Run(name, func(t *testing.T) {
					c := dial(t, srv, srv.URL())
					c.ping(t, 1)
					c.wantPong(t, 1)
					_, _ = c.Write([]byte(garbage))
					viaProxy, err := c.next()
					if err != nil { // the server has closed the connection while bytes were in flight
						require.True(t, sockerr.IsReset(err), err)
						return
					}
					require.Equal(t, messages.BadRequest, viaProxy.Command)
					_, err = c.next()
					require.Error(t, err)
				})
			}
		})
	}
}

// The server receives an incomplete frame and then the end of the stream.
func TestPartOfAFramePasses(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := dial(t, srv, srv.URL())
			c.ping(t, 1)
			c.wantPong(t, 1)
			c.write(t, frame(t, messages.Ping, id(2), "two")[:10])
			require.NoError(t, c.Conn.(interface{ CloseWrite() error }).CloseWrite())
			c.wantEnd(t)
		})
	}
}

func TestClientClosesDuringAPause(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := dial(t, srv, srv.URL())
			c.ping(t, 1)
			c.wantPong(t, 1)
			srv.Pause()
			srv.Pause() // does the same as one call
			c.ping(t, 2)
			require.NoError(t, c.Close())
			other := dial(t, srv, srv.URL())
			other.ping(t, 3)
			srv.Resume()
			other.wantPong(t, 3)
			srv.Resume() // does nothing
		})
	}
}

func TestPauseUntilTheEndOfTheTest(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := srv.Client(t)
			r := dial(t, srv, srv.URL())
			srv.Pause()
			r.ping(t, 1)
			require.NoError(t, c.Close())
		})
	}
}

// If an interceptor pauses the proxy, its current frame waits too.
func TestInterceptorPauses(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			paused := make(chan struct{}) // closed by the interceptor
			remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.Ping {
					srv.Pause()
					close(paused)
				}
				return eventstoretest.Pass
			})
			pongs := once(srv, messages.Pong, eventstoretest.Pass)
			c := dial(t, srv, srv.URL())
			c.ping(t, 1)
			<-paused
			remove()
			require.Zero(t, pongs())
			srv.Resume()
			c.wantPong(t, 1)
		})
	}
}

func TestInterceptorCuts(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			pongs := once(srv, messages.Pong, eventstoretest.Pass)
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.Ping {
					srv.Cut()
				}
				return eventstoretest.Pass
			})
			c := dial(t, srv, srv.URL())
			c.ping(t, 1)
			_, err := c.next()
			require.True(t, sockerr.IsReset(err), err)
			require.Zero(t, pongs())
		})
	}
}

// Nearly all frames in the log of a failed test were heartbeats.
func TestTheTraceLeavesOutHeartbeats(t *testing.T) {
	fake := &tb{TB: t}
	fake.run(func() {
		srv := eventstoretest.Run(fake, eventstoretest.ForceEmbedded())
		seen := once(srv, messages.HeartbeatResponse, eventstoretest.Drop)
		c := dial(t, srv, srv.URL())
		c.ping(t, 1)
		c.wantPong(t, 1)
		for n := byte(1); n <= 20; n++ {
			c.write(t, frame(t, messages.HeartbeatRequest, id(n), ""))
			if n > 1 {
				c.want(t, messages.HeartbeatResponse, id(n), "")
			}
		}
		require.Equal(t, 20, seen(), "Intercept still gets heartbeats")
	})
	require.Contains(t, fake.log(), "Pong")
	require.NotContains(t, fake.log(), "HeartbeatRequest")
	require.Equal(t, 1, strings.Count(fake.log(), "HeartbeatResponse"), "the one that was dropped")
}

func TestTraceOfAFailedTest(t *testing.T) {
	fake := &tb{TB: t}
	fake.run(func() {
		srv := eventstoretest.Run(fake, eventstoretest.ForceEmbedded())
		once(srv, messages.Ping, eventstoretest.Drop)
		c := dial(t, srv, srv.URL())
		for n := byte(1); n <= 100; n++ {
			c.ping(t, n)
		}
		for n := byte(2); n <= 100; n++ {
			c.wantPong(t, n)
		}
		second := dial(t, srv, srv.URL())
		second.ping(t, 1)
		second.wantPong(t, 1)
		srv.Cut()
		_, err := io.ReadAll(c)
		require.Error(t, err)
	})
	require.Regexp(t, `proxy trace, last 16 of 2\d\d entries \(heartbeats omitted\):`, fake.log())
	require.Regexp(t, `(?m)^ .*s connection 1 server 99: Pong ee0+64, 3 bytes$`, fake.log())
	require.Regexp(t, `(?m)connection 2 accepted$`, fake.log())
	require.Regexp(t, `(?m)connection 1 cut$`, fake.log())
	require.LessOrEqual(t, strings.Count(fake.log(), "\n"), 17)
}

func TestOnlyATestWithFaultsGetsTheTrace(t *testing.T) {
	for name, use := range map[string]func(*eventstoretest.Server){
		"nothing":   func(*eventstoretest.Server) {},
		"Cut":       (*eventstoretest.Server).Cut,
		"Pause":     (*eventstoretest.Server).Pause,
		"Refuse":    (*eventstoretest.Server).Refuse,
		"SlowReads": func(srv *eventstoretest.Server) { srv.SlowReads(1) },
		"Intercept": func(srv *eventstoretest.Server) { once(srv, messages.Ping, eventstoretest.Drop) },
	} {
		fake := &tb{TB: t}
		fake.run(func() {
			srv := eventstoretest.Run(fake, eventstoretest.ForceEmbedded())
			appendOne(t, srv.Client(fake), "s", eventstore.Any)
			use(srv)
		})
		require.Equal(t, name != "nothing" || testing.Verbose(), strings.Contains(fake.log(), "proxy trace"), name)
	}
}
