package eventstoretest_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// inMemory starts a server and a client in a bubble. No time passes.
func inMemory(t *testing.T) (*eventstoretest.Server, *eventstore.Client) {
	t.Helper()
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	return srv, srv.Client(t)
}

// A pause looks like a dead connection. The client sends a heartbeat after 2 s and closes the connection exactly 1.5
// s later.
func TestPauseEndsInAHeartbeatTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		var asked atomic.Int64
		start := time.Now()
		srv.Pause()
		time.Sleep(3500*time.Millisecond - 1)
		synctest.Wait()
		require.Equal(t, eventstore.Connected, c.State().Phase)
		time.Sleep(time.Nanosecond)
		synctest.Wait()
		require.Equal(t, eventstore.Reconnecting, c.State().Phase)
		require.ErrorContains(t, c.State().Err, "heartbeat")

		// New connections are accepted, but the client gets no reply.
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.IdentifyClient {
				asked.Add(1)
			}
			return eventstoretest.Pass
		})
		time.Sleep(6 * time.Second)
		synctest.Wait()
		require.Zero(t, asked.Load())
		require.Equal(t, 9500*time.Millisecond, time.Since(start))
		srv.Resume()
		synctest.Wait()
		require.Equal(t, eventstore.Connected, c.State().Phase)
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, 9500*time.Millisecond, time.Since(start))
	})
}

// After a short pause the reply is late, and nothing else happens.
func TestPauseAndResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		conns := once(srv, messages.IdentifyClient, eventstoretest.Pass)
		start := time.Now()
		srv.Pause()
		time.AfterFunc(time.Second, srv.Resume)
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, time.Second, time.Since(start))
		require.Zero(t, conns())
	})
}

func TestLostRequestIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		once(srv, messages.WriteEvents, eventstoretest.Drop)
		start := time.Now()
		appendOne(t, c, "a", eventstore.NoStream)
		require.Equal(t, 7*time.Second, time.Since(start))
		requireEvents(t, srv, "a", 1)
	})
}

func TestLostAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		once(srv, messages.WriteEventsCompleted, eventstoretest.Drop)
		start := time.Now()
		appendOne(t, c, "a", eventstore.NoStream)
		require.Equal(t, 7*time.Second, time.Since(start))
		requireEvents(t, srv, "a", 1)
	})
}

// The reply arrives after the timeout of the attempt, when the request was sent again.
func TestLateAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		once(srv, messages.WriteEventsCompleted, eventstoretest.Delay(8*time.Second))
		start := time.Now()
		_, err := c.Append(t.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
		require.NoError(t, err)
		require.Less(t, time.Since(start), 9*time.Second)
		requireEvents(t, srv, "a", 1)
	})
}

func TestNoAnswerWithinTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		once(srv, messages.WriteEventsCompleted, eventstoretest.Drop)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.Append(ctx, "a", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, eventstore.MaybeApplied(err))
		requireEvents(t, srv, "a", 1)
	})
}

// A delayed frame delays only the later frames of the same connection and direction.
func TestDelayHoldsLaterFrames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		once(srv, messages.Pong, eventstoretest.Delay(500*time.Millisecond))
		start := time.Now()
		c, other := dial(t, srv, srv.URL()), dial(t, srv, srv.URL())
		c.ping(t, 1)
		synctest.Wait()
		c.ping(t, 2)
		other.ping(t, 3)
		other.wantPong(t, 3)
		require.Zero(t, time.Since(start))
		c.wantPong(t, 1)
		c.wantPong(t, 2)
		require.Equal(t, 500*time.Millisecond, time.Since(start))
	})
}

// If the delay of a frame ends during a pause, the frame waits until the end of the pause.
func TestDelayEndsInAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		once(srv, messages.Pong, eventstoretest.Delay(500*time.Millisecond))
		start := time.Now()
		c := dial(t, srv, srv.URL())
		c.ping(t, 1)
		synctest.Wait()
		srv.Pause()
		time.AfterFunc(time.Second, srv.Resume)
		c.wantPong(t, 1)
		require.Equal(t, time.Second, time.Since(start))
	})
}

func TestCutDuringADelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		once(srv, messages.Pong, eventstoretest.Delay(time.Hour))
		time.AfterFunc(time.Second, srv.Cut)
		start := time.Now()
		require.NoError(t, c.Ping(t.Context()))
		require.Less(t, time.Since(start), 2*time.Second)
	})
}

// Without replies to its heartbeats, the client closes the connection and connects again.
func TestHeartbeatsCanBeIntercepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv, c := inMemory(t)
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.FromServer && f.Command <= messages.HeartbeatResponse {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		again := once(srv, messages.ClientIdentified, eventstoretest.Pass)
		time.Sleep(3500*time.Millisecond - 1)
		synctest.Wait()
		require.Zero(t, again())
		time.Sleep(time.Nanosecond)
		synctest.Wait()
		require.Equal(t, 1, again())
		require.NoError(t, c.Ping(t.Context()))
	})
}

// When one side closes the connection, the other side first receives everything that is in flight.
func TestCloseDeliversWhatIsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := dial(t, srv, srv.URL())
		srv.Pause()
		body, err := (&messages.Append{Stream: "a", Expected: -1, Events: []messages.NewEvent{{ID: uuid.New(), Type: "t"}}}).AppendTo(nil)
		require.NoError(t, err)
		c.write(t, frame(t, messages.WriteEvents, id(1), string(body)))
		require.NoError(t, c.Close())
		synctest.Wait()
		srv.Resume()
		synctest.Wait()
		requireEvents(t, srv, "a", 1)
	})
}

// Without interceptors, bytes are forwarded as they arrive. The server receives nothing else from this client, and
// counts these bytes as a sign that the connection is alive. An interceptor does not see a frame that was partly
// forwarded before it was added, but it sees the next one.
func TestSlowFrameKeepsTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := dial(t, srv, srv.URL())
		start := time.Now()
		b := frame(t, messages.Ping, id(1), "1")
		var remove func()
		for i := range b {
			if i == len(b)/2 {
				remove = srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.Ping {
						return eventstoretest.Drop
					}
					return eventstoretest.Pass
				})
			}
			time.Sleep(time.Second)
			c.write(t, b[i:i+1])
		}
		c.wantPong(t, 1)
		require.Equal(t, time.Duration(len(b))*time.Second, time.Since(start))
		c.ping(t, 2) // the frame is lost
		synctest.Wait()
		remove()
		c.ping(t, 3)
		c.wantPong(t, 3)
	})
}

// The reply of the proxy is not written into the middle of a frame to the same client.
func TestAnswerWaitsForTheFrameUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := dial(t, srv, srv.URL())
		large := strings.Repeat("0123456789abcdef", 1<<16)
		b := frame(t, messages.Ping, id(1), large)
		go func() { _, _ = c.Write(b) }()
		synctest.Wait() // the reply has filled the buffers
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.Ping {
				return eventstoretest.Answer(messages.Pong, []byte("from the proxy"))
			}
			return eventstoretest.Pass
		})
		c.ping(t, 2)
		synctest.Wait()
		c.want(t, messages.Pong, id(1), large)
		c.want(t, messages.Pong, id(2), "from the proxy")
	})
}

// A connection ends with the test, also when everything on it is blocked.
func TestBlockedAnswerEndsWithTheTest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c := dial(t, srv, srv.URL())
		b := frame(t, messages.Ping, id(1), strings.Repeat("x", 1<<20))
		go func() { _, _ = c.Write(b) }()
		synctest.Wait()
		once(srv, messages.Ping, eventstoretest.Answer(messages.Pong, nil))
		c.ping(t, 2)
		synctest.Wait()
	})
}
