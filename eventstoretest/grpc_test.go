package eventstoretest

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFaultsHitGRPC(t *testing.T) {
	for name, option := range map[string]Option{"plain": NoAuth(), "TLS": TLS()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := Run(t, InMemory(), option)
				srv.Intercept(func(*Frame) Fault { return Cut }) // it must not see gRPC
				srv.Refuse()
				call := gossipCall(t, srv)
				require.Error(t, call(), "the port refuses also if it was opened after Refuse")
				srv.Accept()
				require.NoError(t, call())

				began := time.Now()
				srv.Pause()
				time.AfterFunc(3*time.Second, srv.Resume)
				require.NoError(t, call())
				require.Equal(t, 3*time.Second, time.Since(began))

				began = time.Now()
				srv.SlowReads(100)
				require.NoError(t, call())
				require.Greater(t, time.Since(began), 500*time.Millisecond)
				srv.SlowReads(0)

				srv.Refuse()
				require.NoError(t, call(), "the connection stays")
				srv.Cut()
				require.Error(t, call())
				srv.Accept()
				require.NoError(t, call())
			})
		})
	}
}

// gossipCall returns a function that reads the gossip at GRPCURL over gRPC.
func gossipCall(t *testing.T, srv *Server) func() error {
	t.Helper()
	target, err := url.Parse(srv.GRPCURL())
	require.NoError(t, err)
	web, scheme := &http.Transport{DialContext: srv.Dial, Protocols: new(http.Protocols)}, "http://"
	t.Cleanup(web.CloseIdleConnections)
	if target.Query().Get("tls") == "true" {
		require.Equal(t, srv.identity.CAFile, target.Query().Get("tlsCAFile"))
		web.TLSClientConfig, scheme = srv.identity.Client.Clone(), "https://"
		web.Protocols.SetHTTP2(true)
	} else {
		web.Protocols.SetUnencryptedHTTP2(true)
	}
	return func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		empty := bytes.NewReader(make([]byte, 5))
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, scheme+target.Host+"/event_store.client.gossip.Gossip/Read", empty)
		require.NoError(t, err)
		r.Header.Set("Content-Type", "application/grpc")
		reply, err := web.RoundTrip(r)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, reply.Body)
		require.NoError(t, err)
		require.Equal(t, "0", reply.Trailer.Get("Grpc-Status"))
		return reply.Body.Close()
	}
}
