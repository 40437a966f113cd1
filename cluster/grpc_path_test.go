package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// The leader and a follower in kurrentdb-26.1.0.json.
const recordedLeader = "127.0.0.1:26310"

var recordedMembers = []*rpcpb.Gossip_Member{
	{State: rpcpb.Gossip_Leader, Alive: true, Http: &rpcpb.Gossip_Address{Host: "127.0.0.1", Port: 26310}},
	{State: rpcpb.Gossip_Follower, Alive: true, Http: &rpcpb.Gossip_Address{Host: "127.0.0.1", Port: 26300}},
}

// path is what a proxy in front of a node passes on.
type path struct {
	http1, http2 bool
	secure       bool
	call, other  http.HandlerFunc // for the gossip call, and for all other requests
}

func replying(members ...*rpcpb.Gossip_Member) http.HandlerFunc {
	b, _ := rpc.AppendMessage(nil, &rpcpb.Gossip{Members: members})
	return replyingWith(b)
}

func replyingWith(body []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", rpc.ContentType)
		_, _ = w.Write(body)
		new(rpc.Status).Write(w.Header(), http.TrailerPrefix)
	}
}

func withStatus(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

func silent(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// gossip returns a Gossip for the name example.com, which leads to the path. At the end of the test it checks that the
// Gossip has left no connection open.
func (p path) gossip(t *testing.T) *Gossip {
	network := memnet.New()
	l, err := network.Listen("tcp", "127.0.0.1:2113")
	require.NoError(t, err)
	var open atomic.Int64
	srv := &httptest.Server{Listener: l, EnableHTTP2: p.http2, Config: &http.Server{
		Protocols: new(http.Protocols), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == rpc.MethodGossip && r.ProtoMajor == 2 && r.Host == "example.com:2113" && r.Header.Get("Content-Type") == rpc.ContentType {
				p.call(w, r)
			} else {
				p.other(w, r)
			}
		}),
		ConnState: func(_ net.Conn, s http.ConnState) {
			open.Add(map[http.ConnState]int64{http.StateNew: 1, http.StateClosed: -1}[s])
		},
	}}
	srv.Config.Protocols.SetHTTP1(p.http1)
	srv.Config.Protocols.SetHTTP2(p.http2)
	srv.Config.Protocols.SetUnencryptedHTTP2(p.http2)
	cfg := Config{DNS: "example.com:2113", GRPC: true, Dial: network.Dial}
	cfg.Lookup = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
	if p.secure {
		srv.StartTLS()
		cfg.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		cfg.TLS.RootCAs.AddCert(srv.Certificate())
	} else {
		srv.Start()
	}
	t.Cleanup(func() {
		defer srv.Close()
		time.Sleep(time.Second)
		require.Zero(t, open.Load())
	})
	return gossip(t, cfg)
}

func TestGossipForGRPCNeedsOnlyOneProtocol(t *testing.T) {
	document, call := serving(t, "kurrentdb-26.1.0.json"), replying(recordedMembers...)
	for name, tt := range map[string]struct {
		path
		whole bool
	}{
		"only HTTP/2":             {path{http2: true, call: call, other: document}, true},
		"only HTTP/1.1":           {path{http1: true, other: document}, true},
		"only gRPC":               {path{http2: true, call: call, other: withStatus(415)}, false},
		"only gRPC gets a reply":  {path{http1: true, http2: true, call: call, other: silent}, false},
		"only gRPC, single node":  {path{http2: true, call: replying(recordedMembers[0]), other: withStatus(404)}, true},
		"the call is refused":     {path{http1: true, http2: true, call: withStatus(403), other: document}, true},
		"the call gets no reply":  {path{http1: true, http2: true, call: silent, other: document}, true},
		"the cluster is too old":  {path{http2: true, call: call, other: serving(t, "cluster-4.1.4/steady-n2-01.json")}, false},
		"the document is endless": {path{http2: true, call: call, other: replyingWith(make([]byte, 2*maxDocument))}, false},
	} {
		t.Run(name, func(t *testing.T) {
			for _, tt.secure = range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					g := tt.gossip(t)
					addr, err := g.Resolve(t.Context())
					require.NoError(t, err)
					require.Equal(t, recordedLeader, addr)
					whole, _ := g.WriteGuarantees()
					require.Equal(t, tt.whole, whole)
				})
			}
		})
	}
}

// An http.Transport adds h2 to the configuration that it is given, which a program may share with the client.
func TestGossipOverHTTP1WithAConfigurationThatOffersHTTP2(t *testing.T) {
	node := path{http1: true, http2: true, secure: true, call: withStatus(403), other: serving(t, "kurrentdb-26.1.0.json")}
	synctest.Test(t, func(t *testing.T) {
		g := node.gossip(t)
		g.cfg.TLS.NextProtos = []string{"h2", "http/1.1"}
		addr, err := g.Resolve(t.Context())
		require.NoError(t, err)
		require.Equal(t, recordedLeader, addr)
	})
}

func TestFailuresOfTheGossipCallAreTemporary(t *testing.T) {
	for says, call := range map[string]http.HandlerFunc{
		"429 Too Many Requests":   withStatus(429),
		"502 Bad Gateway":         withStatus(502),
		"503 Service Unavailable": withStatus(503),
		"no upstream": func(w http.ResponseWriter, _ *http.Request) {
			rpc.NewStatus(rpc.Unavailable, "no upstream").Write(w.Header(), "")
		},
		"deadline exceeded": silent,
		"has no members":    replying(),
		"announces 9":       replyingWith([]byte{0, 0, 0, 0, 9, 1}),
		"is not gossip":     replyingWith([]byte{0, 0, 0, 0, 1, 0xff}),
	} {
		synctest.Test(t, func(t *testing.T) {
			_, err := path{http2: true, call: call, other: withStatus(404)}.gossip(t).Resolve(t.Context())
			require.ErrorContains(t, err, says)
			require.NotErrorIs(t, err, ErrRefused)
		})
	}
}

// Some proxies begin each connection with the frame SETTINGS, whatever the client has sent.
func TestAReplyInHTTP2ToHTTP1IsNoRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(context.Context, string, string) (net.Conn, error) {
			near, far := memnet.Pipe()
			go func() {
				_, _ = far.Read(make([]byte, 1))
				_, _ = io.WriteString(far, "\x00\x00\x00\x04\x00\x00\x00\x00\x00")
				_ = far.CloseWrite()
			}()
			return near, nil
		}
		_, err := gossip(t, Config{Seeds: []string{"a:2113"}, GRPC: true, Dial: dial}).Resolve(t.Context())
		require.ErrorContains(t, err, "speaks only HTTP/2")
		require.NotErrorIs(t, err, ErrRefused)
	})
}

func TestMembersOverGRPCKeepTheirTCPPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		document := func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"members":[{"httpEndPointIp":"127.0.0.1","httpEndPointPort":26310,"externalTcpIp":"a","externalTcpPort":1}]}`)
		}
		got, err := path{http2: true, call: replying(recordedMembers[0]), other: document}.gossip(t).Members(t.Context())
		require.NoError(t, err)
		require.Equal(t, []Member{{State: "Leader", Alive: true, TCP: "a:1", HTTP: recordedLeader}}, got)
	})
}
