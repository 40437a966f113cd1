package server

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// pings checks that the server replies to a Ping.
func (p *peer) pings() {
	p.t.Helper()
	require.Equal(p.t, messages.Pong, p.call(messages.Raw(messages.Ping, nil)).command)
}

// TestAnUnusedConnectionIsEvicted checks that a connection without a frame ends when there are too many, and that
// health checks have capacity when all connections are in use.
func TestAnUnusedConnectionIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t, memnet.WithBacklog(maxConnections))
		unused := n.raw(t)
		used := make([]*peer, maxConnections-1)
		for i := range used {
			used[i] = n.peer(t)
		}
		time.Sleep(time.Second)
		n.peer(t).appended("s", core.ExpectAny, "a")
		require.Empty(t, unused.closed())

		check := n.peer(t)
		check.pings()
		refused := check.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("b")})
		require.Equal(t, messages.BadRequest, refused.command)
		require.Contains(t, string(refused.body), "limit of 1,000 connections")
		require.Empty(t, check.closed())

		later := n.peer(t)
		require.NoError(t, used[0].conn.Close())
		synctest.Wait()
		later.appended("s", core.ExpectAny, "c")

		for range spareConnections {
			n.peer(t).pings()
		}
		require.Empty(t, n.raw(t).closed(), "there is no room for more health checks")
	})
}

// TestAnIdleConnectionIsEvicted checks that a connection without requests ends when there are too many, and not one
// that has a subscription or that was used in the last minute.
func TestAnIdleConnectionIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t, memnet.WithBacklog(maxConnections))
		all := make([]*peer, maxConnections)
		for i := range all {
			all[i] = n.peer(t)
		}
		all[0].subscribe("s")
		for second := 0; second < 70; second += 2 {
			time.Sleep(2 * time.Second)
			for i, p := range all {
				if p.send(messages.Raw(messages.HeartbeatResponse, nil)); second == 30 && i != 1 && i != 0 {
					p.pings()
				}
			}
		}
		n.peer(t).pings()
		require.Empty(t, all[1].closed())
		require.Len(t, n.tcp.Connections(), maxConnections)
		all[0].pings()
	})
}

// TestHTTPConnectionLimit checks the same for HTTP.
func TestHTTPConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t, memnet.WithBacklog(maxConnections))
		addr := strings.TrimPrefix(n.HTTPURL(), "http://")
		open := func(request string) net.Conn {
			c, err := n.network.Dial(t.Context(), "tcp", addr)
			require.NoError(t, err)
			t.Cleanup(func() { _ = c.Close() })
			_, err = io.WriteString(c, request)
			require.NoError(t, err)
			return c
		}
		get := func(path string) int {
			c := open(fmt.Sprintf("GET %s HTTP/1.1\r\nHost: %s\r\n\r\n", path, addr))
			defer c.Close() //nolint:errcheck // the reply is there
			a, err := http.ReadResponse(bufio.NewReader(c), nil)
			require.NoError(t, err)
			require.NoError(t, a.Body.Close())
			return a.StatusCode
		}
		idle := open("")
		upload := fmt.Sprintf("POST /streams/s HTTP/1.1\r\nHost: %s\r\nContent-Type: %s\r\nContent-Length: 9\r\n\r\n[", addr, "application/vnd.eventstore.events+json")
		var last net.Conn
		for range maxConnections - 1 {
			last = open(upload)
		}
		time.Sleep(time.Second)
		uploading := open(upload)
		synctest.Wait()
		_, err := idle.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)

		require.Equal(t, http.StatusOK, get("/ping"))
		require.Equal(t, http.StatusNoContent, get("/health/live"))
		require.Equal(t, http.StatusServiceUnavailable, get("/info"))
		for range spareConnections {
			open(upload) // refused, although its body does not end
		}
		time.Sleep(2 * time.Second)
		_ = uploading.Close()
		_ = last.Close()
		synctest.Wait()
		require.Equal(t, http.StatusOK, get("/info"))
	})
}

// TestTooManyConnectionsAreLogged checks that the log says once why connections end or are refused.
func TestTooManyConnectionsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		network := memnet.New(memnet.WithBacklog(maxConnections))
		s, err := Start(Config{Listen: network.Listen, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		require.NoError(t, err)
		for _, url := range []string{s.URL(), s.HTTPURL()} {
			_, addr, _ := strings.Cut(url, "://")
			for range maxConnections + 2 {
				c, err := network.Dial(t.Context(), "tcp", addr)
				require.NoError(t, err)
				defer c.Close() //nolint:errcheck // the server has closed it
			}
		}
		synctest.Wait()
		require.NoError(t, s.Close())
		for _, message := range []string{"too many connections", "too many HTTP connections"} {
			require.Equal(t, 1, strings.Count(log.String(), message), log.String())
			require.Regexp(t, `level=WARN msg="`+message+`" addr=\S+ limit=1000 times=1\n`, log.String())
		}
	})
}

// TestSubscriptionLimit checks that the reply to one subscription too many names the limit.
func TestSubscriptionLimit(t *testing.T) {
	testenv.FullLaneOnly(t) // the tests of the limit of connections stay in the fast lane
	p := run(t).peer(t)
	for range 100_000 {
		p.subscribe("s")
	}
	stream := "s"
	refused := p.call(messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: &stream, ResolveLinkTos: new(bool)}))
	require.Equal(t, messages.BadRequest, refused.command)
	require.Contains(t, string(refused.body), "limit of 100,000 subscriptions")
	p.pings()
}
