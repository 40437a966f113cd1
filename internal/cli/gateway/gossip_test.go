package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

const gossipAddr = "127.0.0.1:7114"

// withGossip runs a test with a gateway in front of a cluster.
func withGossip(t *testing.T, cfg Config, test func(w *world, killLeader func())) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, network: memnet.New()}
		nodes := w.startCluster()
		var err error
		cfg.Gossip, err = w.network.Listen("tcp", gossipAddr)
		require.NoError(t, err)
		cfg.Target = "kurrentdb://" + strings.Join([]string{hostOf(nodes, 0), hostOf(nodes, 1), hostOf(nodes, 2)}, ",") + "?tls=false"
		w.startGateway(cfg)
		test(w, func() {
			leader, _ := nodes.Leader()
			require.NoError(t, nodes.Kill(leader))
		})
	})
}

func (w *world) get(url string, trust *tls.Config) (status int, body []byte) {
	request, err := http.NewRequestWithContext(w.Context(), http.MethodGet, url, nil)
	require.NoError(w, err)
	reply, err := (&http.Transport{DialContext: w.network.Dial, TLSClientConfig: trust}).RoundTrip(request)
	require.NoError(w, err)
	defer reply.Body.Close() //nolint:errcheck // it was only read
	body, err = io.ReadAll(reply.Body)
	require.NoError(w, err)
	return reply.StatusCode, body
}

func TestAClientDiscoversTheGateway(t *testing.T) {
	t.Parallel()
	withGossip(t, Config{}, func(w *world, killLeader func()) {
		c := w.connect("discover://" + gossipAddr)
		_, err := c.Append(w.Context(), "a", eventstore.NoStream, []eventstore.EventData{{Type: "t"}})
		require.NoError(t, err)
		killLeader()
		time.Sleep(10 * time.Second)
		_, err = c.Append(w.Context(), "a", 0, []eventstore.EventData{{Type: "t"}})
		require.NoError(t, err)
		require.Greater(t, strings.Count(w.log.String(), `msg="client connected"`), 1)
	})
}

// The .NET client 4.1 parses the state into an enum without Leader, and both addresses with IPAddress.Parse.
func TestGossipHasWhatOldClientsRead(t *testing.T) {
	t.Parallel()
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.StartTLS() // only for its certificate
	web.Close()
	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "example.com"}
	trust.RootCAs.AddCert(web.Certificate())
	cfg := Config{TLS: &tls.Config{Certificates: web.TLS.Certificates}, AdvertiseHost: "192.0.2.7", AdvertisePort: 1115}
	withGossip(t, cfg, func(w *world, _ func()) {
		for _, scheme := range []string{"http://", "https://"} {
			status, body := w.get(scheme+gossipAddr+"/gossip?format=json", trust)
			require.Equal(t, http.StatusOK, status)
			var document struct{ Members []map[string]any }
			require.NoError(t, json.Unmarshal(body, &document))
			require.Len(t, document.Members, 1)
			require.Subset(t, document.Members[0], map[string]any{
				"state": "Master", "isAlive": true, "externalTcpIp": "192.0.2.7", "externalTcpPort": 1115.0, "externalSecureTcpPort": 1115.0,
				"externalHttpIp": "192.0.2.7", "externalHttpPort": 7114.0,
			})
		}
		status, _ := w.get("http://"+gossipAddr+"/users", nil)
		require.Equal(t, http.StatusNotFound, status)

		for _, request := range []string{"", "GET /gossip HTTP/1.1\r\nX: " + strings.Repeat("x", maxGossipRequest)} {
			nc, err := w.network.Dial(w.Context(), "tcp", gossipAddr)
			require.NoError(t, err)
			_, _ = io.WriteString(nc, request)
			reply, _ := io.ReadAll(nc) // it returns when the gateway has closed the connection
			require.NotContains(t, string(reply), "200 OK")
			require.NoError(t, nc.Close())
		}
	})
}

func TestGossipNamesTheAddressThatTheClientHasReached(t *testing.T) {
	t.Parallel()
	document := new(Gateway).gossip(memnet.Addr("[::]:1113"), memnet.Addr("192.0.2.7:2113"))
	require.Contains(t, string(document), `"externalTcpIp":"192.0.2.7","externalTcpPort":1113,"externalSecureTcpPort":0`)
}
