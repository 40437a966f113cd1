package server

import (
	"bytes"
	"net/http"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// TestHealthChecksMaySendHEAD checks the requests of wget --spider and of load balancers.
func TestHealthChecksMaySendHEAD(t *testing.T) {
	for path, status := range map[string]string{"/health/ready": "200", "/health/live": "204"} {
		reply := raw(t, "HEAD "+path+" HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n")
		require.Contains(t, reply, "HTTP/1.1 "+status)
		require.True(t, strings.HasSuffix(reply, "\r\n\r\n"), "there is no body")
	}
}

// TestHealthChecksWithoutAHost checks the request that HAProxy sends by default. Links then have the address of the
// connection.
func TestHealthChecksWithoutAHost(t *testing.T) {
	require.Contains(t, raw(t, "GET /health/ready HTTP/1.0\r\n\r\n"), " 200 OK")
	require.Contains(t, raw(t, "POST /streams/s HTTP/1.0\r\nES-EventType: t\r\nContent-Type: application/json\r\n\r\n"),
		"Location: http://127.0.0.1:2113/streams/s/incoming/")
}

// TestAPageAfterItsETagChanged checks that the ETag of a page is that of the events that were sent with it.
func TestAPageAfterItsETagChanged(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	p.appended("s", core.ExpectNoStream, "a")
	for path, id := range map[string]string{"/streams/s": "b", "/streams/s/0/forward/20": "c", "/streams/$all": "d"} {
		before := n.asked(t, http.MethodGet, path, "", "admin", "Accept", mediaJSON)
		tag := before.header.Get("Etag")
		require.NotEmpty(t, tag, path)
		require.Equal(t, http.StatusNotModified, n.asked(t, http.MethodGet, path, "", "admin", "Accept", mediaJSON, "If-None-Match", tag).status, path)
		p.appended("s", core.ExpectAny, id)
		after := n.asked(t, http.MethodGet, path, "", "admin", "Accept", mediaJSON, "If-None-Match", tag)
		require.Equal(t, http.StatusOK, after.status, path)
		require.NotEqual(t, tag, after.header.Get("Etag"), path)
		require.NotEqual(t, before.body, after.body, path)
	}
}

// TestPagesInMemoryAreNotCached checks that a browser does not show the events of an earlier server for a year. Only a
// log on disk is still there after a restart.
func TestPagesInMemoryAreNotCached(t *testing.T) {
	for _, dir := range []string{"", t.TempDir()} {
		network := memnet.New()
		s, err := Start(Config{Listen: network.Listen, DB: dir})
		require.NoError(t, err)
		n := &node{Server: s, network: network}
		n.peer(t).appended("s", core.ExpectNoStream, "ab")
		for _, path := range []string{"/streams/s/0/forward/1", "/streams/s/0"} {
			header := n.asked(t, http.MethodGet, path, "", "", "Accept", mediaJSON).header.Get("Cache-Control")
			require.Equal(t, dir != "", strings.Contains(header, "max-age=31536000"), header)
		}
		require.NoError(t, s.Close())
	}
}

// TestPostedJSONIsUTF8 checks that nobody stores JSON that readers cannot decode. Other data may have any bytes.
func TestPostedJSONIsUTF8(t *testing.T) {
	n := run(t)
	const latin1, utf16 = "{\"city\": \"Z\xFCrich\"}", "\xFF\xFE{\x00}\x00"
	post := func(media, body string) httpReply {
		return n.asked(t, http.MethodPost, "/streams/s", body, "", "Content-Type", media, "ES-EventType", "t", "ES-EventId", uuid.NewString())
	}
	for _, body := range []string{latin1, utf16, "{\x00}\x00"} {
		refused := post(mediaJSON, body)
		require.Equal(t, http.StatusBadRequest, refused.status)
		require.Contains(t, refused.reason, "The body is not UTF-8")
		require.Equal(t, http.StatusCreated, post("application/octet-stream", body).status)
	}
	list := `[{"eventId": "` + uuid.NewString() + `", "eventType": "t", "data": ` + latin1 + `}]`
	require.Equal(t, http.StatusBadRequest, post("application/vnd.eventstore.events+json", list).status)
	require.Equal(t, http.StatusCreated, post(mediaJSON, "\uFEFF{}").status)
	require.Equal(t, "{}", string(n.asked(t, http.MethodGet, "/streams/s/3", "", "", "Accept", mediaJSON).body))
}

// TestRejectedPostsGetTheirReply sends large bodies to a server that rejects them for all kinds of reasons. If it
// closed the connection before it had read them, many clients would get a reset instead of the reply.
func TestRejectedPostsGetTheirReply(t *testing.T) {
	s, err := Start(Config{})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	zeros := make([]byte, 17<<20)
	for _, c := range []struct {
		name, path string
		headers    []string
		status     int
	}{
		{"another origin", "/streams/s", []string{"Origin", "http://evil.example"}, http.StatusForbidden},
		{"a wrong password", "/streams/s", []string{"Authorization", "Basic YTpi"}, http.StatusUnauthorized},
		{"no resource", "/nothing", nil, http.StatusNotFound},
		{"another method", "/ping", nil, http.StatusMethodNotAllowed},
		{"another media type", "/streams/s", []string{"Content-Type", "text/csv"}, http.StatusUnsupportedMediaType},
		{"no event type", "/streams/s", []string{"Content-Type", mediaJSON}, http.StatusBadRequest},
		{"too large", "/users/", []string{"Content-Type", mediaJSON}, http.StatusRequestEntityTooLarge},
		{"redirected", "/streams/s", []string{"Content-Type", mediaJSON, "ES-EventType", "t"}, http.StatusTemporaryRedirect},
	} {
		t.Run(c.name, func(t *testing.T) {
			transport := &http.Transport{}
			defer transport.CloseIdleConnections()
			for _, size := range testenv.ByLane([]int{17 << 20}, []int{1 << 20, 5 << 20, 17 << 20}) {
				for _, unknown := range []bool{false, true} {
					for range testenv.ByLane(1, 3) {
						r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.HTTPURL()+c.path, bytes.NewReader(zeros[:size]))
						require.NoError(t, err)
						if unknown {
							r.ContentLength = -1
						}
						for i := 0; i < len(c.headers); i += 2 {
							r.Header.Set(c.headers[i], c.headers[i+1])
						}
						reply, err := transport.RoundTrip(r)
						require.NoError(t, err, "%d bytes", size)
						require.NoError(t, reply.Body.Close())
						require.Equal(t, c.status, reply.StatusCode)
					}
				}
			}
		})
	}
}

// TestHealthChecksMayUseAnyHost checks the requests of other containers, which know the server by its service name.
func TestHealthChecksMayUseAnyHost(t *testing.T) {
	for path, status := range map[string]string{"/health/ready": "200", "/health/live": "204", "/health/../gossip": "400", "/gossip": "400"} {
		reply := raw(t, "GET "+path+" HTTP/1.1\r\nHost: kurrentdb.db:2113\r\nConnection: close\r\n\r\n")
		require.Contains(t, reply, "HTTP/1.1 "+status, path)
	}
}
