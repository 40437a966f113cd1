package server

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// certificate returns a configuration with a certificate for example.com, and one that trusts it.
func certificate(t *testing.T) (server, client *tls.Config) {
	t.Helper()
	web := httptest.NewUnstartedServer(http.NotFoundHandler())
	web.StartTLS()
	defer web.Close()
	pool := x509.NewCertPool()
	pool.AddCert(web.Certificate())
	return &tls.Config{Certificates: web.TLS.Certificates}, &tls.Config{RootCAs: pool, ServerName: "example.com"}
}

// securely runs a test with a server with both ports, in virtual time.
func securely(t *testing.T, test func(t *testing.T, n *node, dial func() net.Conn, trust *tls.Config)) {
	t.Helper()
	keys, trust := certificate(t)
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		s, err := Start(Config{Listen: network.Listen, Secure: "127.0.0.1:0", TLS: keys})
		require.NoError(t, err)
		test(t, &node{Server: s, network: network}, func() net.Conn {
			nc, err := network.Dial(t.Context(), "tcp", strings.TrimPrefix(s.SecureURL(), "tls://"))
			require.NoError(t, err)
			return nc
		}, trust)
		startedAt := time.Now()
		require.NoError(t, s.Close())
		require.Zero(t, time.Since(startedAt), "no peer holds up the end")
	})
}

func TestBothPortsServeTheSame(t *testing.T) {
	securely(t, func(t *testing.T, n *node, dial func() net.Conn, trust *tls.Config) {
		plain := n.peer(t)
		plain.appended("s", core.ExpectNoStream, "a")
		nc := tls.Client(dial(), trust)
		defer nc.Close() //nolint:errcheck // the server has gone first
		secure := &peer{t: t, reader: messages.NewReader(nc, 4096)}
		_, err := nc.Write(frame(t, secure.id(), &messages.EventRead{Stream: "s"}))
		require.NoError(t, err)
		a := secure.next()
		require.Equal(t, messages.ReadEventCompleted, a.command)
		require.EqualValues(t, tls.VersionTLS13, nc.ConnectionState().Version)
		_ = plain.conn.Close()
	})
}

func TestStatsSayWhichConnectionsUseTLS(t *testing.T) {
	keys, trust := certificate(t)
	for name, cfg := range map[string]Config{
		"second port":    {Secure: "127.0.0.1:0"},
		"all interfaces": {Secure: "0.0.0.0:0"},
		"only TLS":       {Dialect: Dialect{TLS: true}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				cfg.Listen = network.Listen
				cfg.TLS = keys
				s, err := Start(cfg)
				require.NoError(t, err)
				defer func() { require.NoError(t, s.Close()) }()

				want := make(map[string]bool)
				for url := range strings.FieldsSeq(s.URL() + " " + s.SecureURL()) {
					scheme, address, _ := strings.Cut(url, "://")
					nc, err := network.Dial(t.Context(), "tcp", address)
					require.NoError(t, err)
					if scheme == "tls" {
						require.NoError(t, tls.Client(nc, trust).HandshakeContext(t.Context()))
					}
					want[nc.LocalAddr().String()] = scheme == "tls"
				}
				synctest.Wait()

				var stats []struct {
					Remote string `json:"remoteEndPoint"`
					Secure bool   `json:"isSslConnection"`
				}
				require.NoError(t, json.Unmarshal(ask(t, s.http, http.MethodGet, "/stats/tcp", "", "admin").body, &stats))
				got := make(map[string]bool)
				for _, c := range stats {
					got[c.Remote] = c.Secure
				}
				require.Equal(t, want, got)
			})
		})
	}
}

// A client that does not complete the TLS handshake is disconnected like a silent one. It does not delay others
// meanwhile. The test has clients that send nothing, single bytes, and plain text.
func TestAHandshakeThatDoesNotEnd(t *testing.T) {
	securely(t, func(t *testing.T, n *node, dial func() net.Conn, trust *tls.Config) {
		ended := func(nc net.Conn) {
			t.Helper()
			startedAt := time.Now()
			for buf := make([]byte, 1<<10); ; {
				if _, err := nc.Read(buf); err != nil {
					break
				}
			}
			require.LessOrEqual(t, time.Since(startedAt), firstFrameDeadline)
			_ = nc.Close()
		}
		silent, drips, plain := dial(), dial(), dial()
		var dripping sync.WaitGroup
		dripping.Go(func() {
			for {
				if _, err := drips.Write([]byte{0x16}); err != nil {
					return
				}
				time.Sleep(time.Second)
			}
		})
		_, err := plain.Write(frame(t, messages.ID{1}, messages.Raw(messages.Ping, nil)))
		require.NoError(t, err)
		good := tls.Client(dial(), trust)
		require.NoError(t, good.HandshakeContext(t.Context()))
		ended(plain)
		ended(silent)
		ended(drips)
		_ = good.NetConn().Close()
		dripping.Wait()
		synctest.Wait()
		require.Empty(t, n.tcp.Connections())
	})
}

// A client that does not read is disconnected without a TLS close message, because the send buffer is full.
func TestAPeerThatDoesNotReadDoesNotDelayClose(t *testing.T) {
	securely(t, func(t *testing.T, _ *node, dial func() net.Conn, trust *tls.Config) {
		nc := tls.Client(dial(), trust)
		for i := range 1000 {
			id := messages.ID{1, byte(i), byte(i >> 8)}
			_, err := nc.Write(frame(t, id, messages.Raw(messages.Ping, make([]byte, 4096))))
			require.NoError(t, err)
		}
		_ = nc.NetConn().Close()
	})
}

func TestSecureNeedsACertificate(t *testing.T) {
	_, err := Start(Config{Listen: memnet.New().Listen, Secure: "127.0.0.1:0"})
	require.ErrorContains(t, err, "Config.Secure requires Config.TLS")
	require.Empty(t, run(t).SecureURL())
}
