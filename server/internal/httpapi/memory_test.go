package httpapi

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server/internal/held"
)

// memoryServer returns the address of a server that replies to a GET with 32 MiB, and to other requests with the length
// of their body. It has memory for one of them.
func memoryServer(t *testing.T, network *memnet.Network) string {
	t.Helper()
	a := &api{memory: held.New(1)}
	page := make([]byte, 32<<20) // more than the network buffers
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			a.send(w, r, &response{status: http.StatusOK, body: page})
			return
		}
		c := &call{Request: r, api: a, control: http.NewResponseController(w)}
		defer func() { c.received.End() }()
		b, rejection := c.readBody(maxPost)
		if rejection == nil {
			rejection = &response{status: http.StatusOK, body: fmt.Append(nil, len(b))}
		}
		a.send(w, r, rejection)
	}))
	a.server = &Server{}
	require.NoError(t, s.Listener.Close())
	var err error
	s.Listener, err = network.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// TestIdleClientsLoseTheirMemory checks that a large body gets the memory of a body that does not end, and of a reply
// that is not read.
func TestIdleClientsLoseTheirMemory(t *testing.T) {
	for name, request := range map[string]string{
		"body":  "POST / HTTP/1.1\r\nHost: s\r\nContent-Length: 9000000\r\n\r\n" + string(make([]byte, 100_000)),
		"reply": "GET / HTTP/1.1\r\nHost: s\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				addr := memoryServer(t, network)
				client := &http.Client{Transport: &http.Transport{DialContext: network.Dial}}
				defer client.CloseIdleConnections()
				idle, err := network.Dial(t.Context(), "tcp", addr)
				require.NoError(t, err)
				defer idle.Close() //nolint:errcheck // the test is over
				_, err = io.WriteString(idle, request)
				require.NoError(t, err)
				synctest.Wait() // the server begins with it
				for _, size := range []int{held.Block - 1, held.Block, held.Block + 1, 1_000_000, maxPost} {
					for _, body := range []io.Reader{bytes.NewReader(make([]byte, size)), io.MultiReader(bytes.NewReader(make([]byte, size)))} {
						r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr, body) // the second one has no length
						require.NoError(t, err)
						a, err := client.Do(r)
						require.NoError(t, err)
						got, err := io.ReadAll(a.Body)
						require.NoError(t, err)
						require.NoError(t, a.Body.Close())
						require.Equal(t, fmt.Sprint(size), string(got))
					}
				}
				require.NoError(t, idle.SetReadDeadline(time.Now().Add(5*time.Second)))
				_, err = io.Copy(io.Discard, idle)
				require.False(t, isTimeout(err), "the server has closed the connection")
			})
		})
	}
}

func TestATruncatedBodyIsRejected(t *testing.T) {
	for name, head := range map[string]string{
		"length":  "Content-Length: 1048576\r\n\r\n",
		"chunked": "Transfer-Encoding: chunked\r\n\r\n100000\r\n",
	} {
		for _, size := range []int{1000, held.Block, held.Block + 1000, 2 * held.Block} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					network := memnet.New()
					nc, err := network.Dial(t.Context(), "tcp", memoryServer(t, network))
					require.NoError(t, err)
					defer nc.Close() //nolint:errcheck // the test is over
					_, err = io.WriteString(nc, "POST / HTTP/1.1\r\nHost: s\r\n"+head+string(make([]byte, size)))
					require.NoError(t, err)
					require.NoError(t, nc.(*memnet.Conn).CloseWrite())

					reply, err := http.ReadResponse(bufio.NewReader(nc), nil)
					require.NoError(t, err)
					require.NoError(t, reply.Body.Close())
					require.Equal(t, http.StatusBadRequest, reply.StatusCode)
				})
			})
		}
	}
}

func isTimeout(err error) bool {
	timeout, ok := err.(net.Error) //nolint:errorlint // the connection returns it as it is
	return ok && timeout.Timeout()
}

// TestNoMemoryForAReply checks that a client is told so when others are busy.
func TestNoMemoryForAReply(t *testing.T) {
	a := &api{memory: held.New(1)}
	busy, ok := a.memory.Begin(1, nil)
	require.True(t, ok)
	send := func() *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		a.send(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody), &response{
			status: http.StatusOK, header: []string{"Etag", "1"}, body: make([]byte, 2*held.Block),
		})
		return w
	}
	rejected := send()
	require.Equal(t, http.StatusServiceUnavailable, rejected.Code)
	require.Empty(t, rejected.Header().Get("Etag"))
	busy.End()
	require.Equal(t, 2*held.Block, send().Body.Len())
}
