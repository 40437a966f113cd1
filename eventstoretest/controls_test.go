package eventstoretest_test

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// echo is a server that sends each frame back unchanged, so that the proxy receives every command in both directions.
func echo(t *testing.T, n eventstoretest.Network) *eventstoretest.Server {
	t.Helper()
	l, err := n.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer func() { _ = c.Close() }()
				b := make([]byte, 4096)
				for {
					n, err := c.Read(b)
					if _, writeErr := c.Write(b[:n]); err != nil || writeErr != nil {
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() {
		require.NoError(t, l.Close())
		running.Wait()
	})
	t.Setenv(environment, "tcp://admin:changeit@"+l.Addr().String())
	return eventstoretest.Run(t, eventstoretest.OnNetwork(n))
}

// commands are all commands of the protocol, and an unknown one.
func commands() []messages.Command {
	list := []messages.Command{0x7F}
	for c := range 256 {
		if c := messages.Command(c); c.Known() {
			list = append(list, c)
		}
	}
	return list
}

// An interceptor sees the frames of every command in both directions, and all faults work with them.
func TestEveryCommandCanBeIntercepted(t *testing.T) {
	for name, network := range map[string]func() eventstoretest.Network{
		"tcp":    func() eventstoretest.Network { return tcp{} },
		"memory": func() eventstoretest.Network { return memnet.New() },
	} {
		t.Run(name, func(t *testing.T) {
			srv := echo(t, network())
			list := commands()
			if name == "tcp" { // each case needs new connections, which are cheaper in memory
				list = testenv.ByLane(list[:6], list)
			}
			for _, command := range list {
				for _, fromServer := range []bool{false, true} {
					interceptEach(t, srv, command, fromServer)
				}
			}
		})
	}
}

// interceptEach applies each fault to a frame in one direction, and checks what the client receives.
func interceptEach(t *testing.T, srv *eventstoretest.Server, command messages.Command, fromServer bool) {
	t.Helper()
	const other, behind = messages.Command(0x7E), messages.Command(0x7D)
	for _, c := range []struct {
		fault eventstoretest.Fault
		want  []messages.Command // what the client receives before the next frame
		cut   bool
	}{
		{fault: eventstoretest.Pass, want: []messages.Command{command}},
		{fault: eventstoretest.Drop},
		{fault: eventstoretest.Delay(time.Microsecond), want: []messages.Command{command}},
		{fault: eventstoretest.Duplicate, want: []messages.Command{command, command}},
		{fault: eventstoretest.Replace(other, []byte("other")), want: []messages.Command{other}},
		{fault: eventstoretest.Answer(other, []byte("other")), want: []messages.Command{other}}, // the server sends it back
		{fault: eventstoretest.Cut, cut: true},
		{fault: eventstoretest.CutAfter, want: []messages.Command{command}, cut: true},
	} {
		conn := dial(t, srv, srv.URL())
		var seen atomic.Int64
		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != command || f.FromServer != fromServer || seen.Add(1) > 1 {
				return eventstoretest.Pass
			}
			return c.fault
		})
		conn.write(t, append(frame(t, command, id(1), "body"), frame(t, behind, id(2), "behind")...))
		want := append(c.want, behind)
		if c.cut {
			want = c.want
			if !fromServer {
				want = nil // the client gets a reset
			}
		}
		var got []messages.Command
		for range want {
			f, err := conn.r.Next()
			require.NoError(t, err, "%s, from the server: %v", command, fromServer)
			got = append(got, f.Command)
		}
		require.ElementsMatch(t, want, got, "%s, from the server: %v", command, fromServer)
		if c.cut {
			_, err := conn.r.Next()
			require.Error(t, err)
		}
		require.Positive(t, seen.Load(), "%s, from the server: %v", command, fromServer)
		remove()
		require.NoError(t, conn.Close())
	}
}

func TestNotAuthenticated(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := srv.Client(t)
			once(srv, messages.WriteEvents, eventstoretest.NotAuthenticated())
			_, err := c.Append(t.Context(), "a", eventstore.Any, []eventstore.EventData{{Type: "t"}})
			require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
			appendOne(t, c, "a", eventstore.NoStream)
		})
	}
}

func TestRefuseAndAccept(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			target, err := eventstore.ParseTarget(srv.URL())
			require.NoError(t, err)
			c := dial(t, srv, srv.URL())
			c.ping(t, 0) // the connection was accepted, and is not only in the backlog
			c.wantPong(t, 0)
			srv.Accept() // does nothing
			for n := range byte(3) {
				srv.Refuse()
				srv.Refuse() // does the same as one call
				_, err = srv.Dial(t.Context(), "tcp", target.Addr)
				require.True(t, sockerr.IsRefused(err), err)
				c.ping(t, n) // existing connections stay open
				c.wantPong(t, n)
				srv.Accept()
				other := dial(t, srv, srv.URL())
				other.ping(t, n)
				other.wantPong(t, n)
			}
			srv.Refuse() // until the end of the test
		})
	}
}

// A client that has lost its connection retries until the server accepts connections again.
func TestClientRetriesWhileConnectionsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		start := time.Now()
		srv.Refuse()
		srv.Cut()
		time.AfterFunc(time.Minute, srv.Accept)
		require.NoError(t, c.Ping(t.Context()))
		require.GreaterOrEqual(t, time.Since(start), time.Minute)
	})
}

func TestAcceptWaitsForItsPort(t *testing.T) {
	for name, used := range map[string]time.Duration{"for a second": time.Second, "too long": time.Minute} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := memnet.New()
				fake := &tb{TB: t}
				fake.run(func() {
					srv := eventstoretest.Run(fake, eventstoretest.OnNetwork(n), eventstoretest.ForceEmbedded())
					target, err := eventstore.ParseTarget(srv.URL())
					require.NoError(t, err)
					srv.Refuse()
					l, err := n.Listen("tcp", target.Addr)
					require.NoError(t, err)
					time.AfterFunc(used, func() { _ = l.Close() })
					srv.Accept()
				})
				time.Sleep(used) // until l is closed
				text := strings.Join(fake.errors, "\n")
				require.Equal(t, used > 10*time.Second, strings.Contains(text, "address already in use"), text)
			})
		})
	}
}

func TestSlowReads(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			srv := eventstoretest.Run(t, network())
			c := dial(t, srv, srv.URL())
			body := bytes.Repeat([]byte("0123456789abcdef"), 1<<14)
			b := frame(t, messages.Ping, id(1), string(body))
			ping := func() time.Duration {
				start := time.Now()
				c.write(t, b)
				c.want(t, messages.Pong, id(1), string(body))
				return time.Since(start)
			}
			ping()
			perSecond := testenv.ByLane(10, 2)
			srv.SlowReads(perSecond * len(b))
			require.GreaterOrEqual(t, ping(), time.Second/time.Duration(perSecond)) // the time for one direction, without the bytes that fit into the buffers
			srv.SlowReads(0)
			ping()
		})
	}
}

// The transfer takes exactly the time of the slower connection.
func TestSlowReadsTakeTheirTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := dial(t, srv, srv.URL())
		srv.SlowReads(20) // so that the test ends before the first heartbeat
		start := time.Now()
		b := frame(t, messages.Ping, id(1), "1")
		c.ping(t, 1)
		c.wantPong(t, 1)
		require.Equal(t, time.Duration(2*len(b))*time.Second/20, time.Since(start))
	})
}

// Data that arrives slowly does not end the connection.
func TestSlowReadsKeepTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		srv.SlowReads(10 << 10)
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		for n := range 50 {
			large := []eventstore.EventData{{Type: "t", Data: make([]byte, 5<<10)}}
			_, err := c.Append(ctx, "a", eventstore.ExpectedVersion(n-1), large)
			require.NoError(t, err)
			_, err = c.ReadEvent(ctx, "a", eventstore.End)
			require.NoError(t, err)
		}
		require.Greater(t, time.Since(start), 50*time.Second)
		srv.SlowReads(0)
		var conn atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			conn.Store(int64(f.Conn))
			return eventstoretest.Pass
		})
		require.NoError(t, c.Ping(ctx))
		require.EqualValues(t, 1, conn.Load())
	})
}

func TestClock(t *testing.T) {
	for name, network := range networks {
		t.Run(name, func(t *testing.T) {
			var mu sync.Mutex
			now := time.Date(2020, 2, 2, 20, 20, 0, 0, time.UTC)
			clock := func() time.Time {
				mu.Lock()
				defer mu.Unlock()
				return now
			}
			// The order of the options does not matter: WithServer does not replace the clock.
			srv := eventstoretest.Run(t, network(), eventstoretest.Clock(clock), eventstoretest.WithServer(server.Config{}))
			c := srv.Client(t)
			for n := range 3 {
				appendOne(t, c, "a", eventstore.ExpectedVersion(n-1))
				e, err := c.ReadEvent(t.Context(), "a", eventstore.End)
				require.NoError(t, err)
				require.Equal(t, clock(), e.Event.Created)
				mu.Lock()
				now = now.Add(time.Hour)
				mu.Unlock()
			}
		})
	}
}

func TestIDs(t *testing.T) {
	ids := func(opts ...eventstoretest.Option) (list []uuid.UUID) {
		srv := eventstoretest.Run(t, append(opts, eventstoretest.InMemory())...)
		c := srv.Client(t)
		for _, stream := range []string{"a", "b"} {
			appendOne(t, c, stream, eventstore.NoStream)
			_, err := c.Delete(t.Context(), stream, eventstore.Any)
			require.NoError(t, err)
			e, err := c.ReadEvent(t.Context(), "$$"+stream, eventstore.End)
			require.NoError(t, err)
			require.EqualValues(t, 4, e.Event.ID.Version())
			require.Equal(t, uuid.RFC4122, e.Event.ID.Variant())
			list = append(list, e.Event.ID)
		}
		require.NotEqual(t, list[0], list[1])
		return list
	}
	first := ids(eventstoretest.IDs(7))
	require.Equal(t, first, ids(eventstoretest.IDs(7)))
	require.NotEqual(t, first, ids(eventstoretest.IDs(8)))
	require.NotEqual(t, first, ids())
}

// The examples of the documentation run in this test.
func TestExamples(tt *testing.T) {
	for name, example := range map[string]func(){
		"Intercept": ExampleServer_Intercept,
		"Refuse":    ExampleServer_Refuse,
		"Pause":     ExampleServer_Pause,
		"SlowReads": ExampleServer_SlowReads,
		"Clock":     ExampleClock,
		"Run":       ExampleRun,
		"Cluster":   ExampleCluster,
		"TLS":       ExampleTLS,
	} {
		tt.Run(name, func(tt *testing.T) {
			t = tt
			example()
		})
	}
}
