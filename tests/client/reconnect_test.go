package client_test

import (
	"context"
	"errors"
	"net"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/heap"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// line is a network on which a test can close the last connection, and refuse new ones.
type line struct {
	*memnet.Network

	mu     sync.Mutex
	last   *memnet.Conn
	dialed []time.Time
	refuse error
}

func (l *line) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	l.mu.Lock()
	l.dialed = append(l.dialed, time.Now())
	refuse := l.refuse
	l.mu.Unlock()
	if refuse != nil {
		return nil, refuse
	}
	nc, err := l.Network.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = nc.(*memnet.Conn)
	return nc, nil
}

func (l *line) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last.Reset()
}

// The client loses 10,000 connections, each with a call in flight. All calls succeed. At the end, the heap and the
// number of goroutines are those after the first thousand.
func TestTenThousandReconnectsLeaveNothingBehind(t *testing.T) {
	testenv.FullLaneOnly(t)
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		var before int64
		var goroutines int
		const connections = 10_000
		for i := 1; i <= connections; i++ {
			answered := make(chan error, 1)
			go func() { answered <- c.Ping(t.Context()) }()
			l.cut()
			require.NoError(t, <-answered)
			if i != 1000 && i != connections {
				continue
			}
			// The reply may have come before the cut. Both measurements must include a connection.
			require.NoError(t, c.Ping(t.Context()))
			l.dialed = nil
			synctest.Wait()
			live := heap.Live()
			if i == 1000 {
				before, goroutines = live, runtime.NumGoroutine()
				continue
			}
			t.Logf("heap %d and %d bytes, %d goroutines", before, live, goroutines)
			require.Less(t, float64(live), 1.1*float64(before))
			require.LessOrEqual(t, runtime.NumGoroutine(), goroutines)
		}
		require.NoError(t, c.Close())
		require.NoError(t, srv.Close())
	})
}

// The server is away for ten minutes. The client tries to connect at once, and then after pauses that double from 100
// ms to 5 s, with a jitter of 50 %. The pauses of two clients differ.
func TestReconnectingBacksOffWithJitter(t *testing.T) {
	gaps := func() (waits []time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			l := &line{Network: memnet.New()}
			srv, err := server.Start(server.Config{Listen: l.Listen})
			require.NoError(t, err)
			c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial))
			require.NoError(t, err)
			time.Sleep(time.Minute) // after a long connection the pauses begin with the shortest one
			l.mu.Lock()
			l.refuse = errors.New("no server")
			l.mu.Unlock()
			lost := time.Now()
			l.cut()
			time.Sleep(10 * time.Minute)
			synctest.Wait()
			require.Equal(t, eventstore.Reconnecting, c.State().Phase)
			require.ErrorIs(t, c.State().Err, l.refuse)
			require.Equal(t, lost, l.dialed[1], "at once")
			for i := 2; i < len(l.dialed); i++ {
				waits = append(waits, l.dialed[i].Sub(l.dialed[i-1]))
			}
			l.mu.Lock()
			l.refuse = nil
			l.mu.Unlock()
			require.NoError(t, c.Ping(t.Context()), "the client has connected again")
			require.NoError(t, c.Close())
			require.NoError(t, srv.Close())
		})
		return waits
	}
	one := gaps()
	require.Greater(t, len(one), 80)
	mean := 100 * time.Millisecond
	for i, wait := range one {
		require.GreaterOrEqual(t, wait, mean/2, "wait %d", i)
		require.LessOrEqual(t, wait, mean*3/2, "wait %d", i)
		mean = min(2*mean, 5*time.Second)
	}
	require.NotEqual(t, one, gaps())
}

// A subscription is opened while there is no server. It waits without further attempts. When its context ends, the
// error says so, and names what it waited for. Before this was fixed, it made thousands of attempts on the lost
// connection, and the error did not match that of the context.
func TestOpenWaitsForAConnectionUntilItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		l.refuse = errors.New("no server")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begun := time.Now()
		l.cut()
		_, err = private.Session(c).Open(ctx, subscribe, window)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, l.refuse)
		require.Equal(t, time.Second, time.Since(begun))
		var op *eventstore.OpError
		require.ErrorAs(t, err, &op)
		require.LessOrEqual(t, op.Attempts, 2)
		require.NoError(t, c.Close())
		require.NoError(t, srv.Close())
	})
}
