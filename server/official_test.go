package server

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// startWith starts a server on a network in memory.
func startWith(t *testing.T, cfg Config) *node {
	t.Helper()
	network := memnet.New()
	cfg.Listen = network.Listen
	s, err := Start(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return &node{Server: s, network: network}
}

// Package tests/official/witness checks the same for gRPC.
func TestNoAuthAllowsEverythingAndKeepsTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startWith(t, Config{NoAuth: true, Dialect: Dialect{NoAnonymous: true, generation: core.Generation2310}})
		p := n.peer(t)
		kept := []messages.OperationResult{messages.Success, messages.Success, messages.Success}
		require.Equal(t, kept, p.together("$anonymous", 3))
		require.Equal(t, kept, p.together("$wrong", 3, "nobody", "wrong"))

		id := p.start("s", core.ExpectNoStream)
		write := messages.Of(messages.TransactionWrite, &pb.TransactionWrite{TransactionId: &id, Events: []*pb.NewEvent{{
			EventId: messages.AppendGUID(nil, events("a")[0].ID), EventType: new("t"), Data: []byte("a"),
		}}})
		commit := messages.Of(messages.TransactionCommit, &pb.TransactionCommit{TransactionId: &id})
		p.write(append(frame(t, p.id(), write), frame(t, p.id(), commit)...))
		require.Equal(t, messages.TransactionWriteCompleted, p.next().command)
		p.next()
		require.Zero(t, p.forward("s", 0, 10).last)

		web := &http.Transport{DialContext: n.network.Dial, DisableKeepAlives: true}
		for _, login := range []string{"", "nobody:wrong@"} {
			reply, _ := getWith(t, web, strings.Replace(n.HTTPURL(), "://", "://"+login, 1)+"/users/")
			require.Equal(t, http.StatusOK, reply.StatusCode)
		}
	})
}

func TestTheHTTPPortAcceptsTLSInEveryDialect(t *testing.T) {
	keys, trust := certificate(t)
	for _, d := range []Dialect{Dialect393(), Dialect41(), Dialect2310()} {
		synctest.Test(t, func(t *testing.T) {
			n := startWith(t, Config{Dialect: d, TLS: keys})
			_, host, _ := strings.Cut(n.HTTPURL(), "://")
			for _, major := range []int{1, 2} {
				web := &http.Transport{DialContext: n.network.Dial, TLSClientConfig: trust.Clone(), Protocols: new(http.Protocols)}
				web.Protocols.SetHTTP1(major == 1)
				web.Protocols.SetHTTP2(major == 2)
				reply, _ := getWith(t, web, "https://"+host+"/info")
				require.Equal(t, []int{http.StatusOK, major}, []int{reply.StatusCode, reply.ProtoMajor})
				web.CloseIdleConnections()
			}
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+host+"/info", http.NoBody)
			require.NoError(t, err)
			reply, err := (&http.Transport{DialContext: n.network.Dial, DisableKeepAlives: true}).RoundTrip(r)
			if err == nil {
				require.NoError(t, reply.Body.Close())
			}
			require.Equal(t, d.TLS, err != nil, "only a dialect with TLS refuses plain HTTP: %v", err)
		})
	}
}

func TestKurrentDBHasMoreKeysOverHTTP(t *testing.T) {
	for _, g := range []core.Generation{core.Generation2310, core.Generation261} {
		synctest.Test(t, func(t *testing.T) {
			n := startWith(t, Config{Dialect: Dialect{LeaderNames: true, generation: g}})
			web := &http.Transport{DialContext: n.network.Dial, DisableKeepAlives: true}
			_, info := getWith(t, web, n.HTTPURL()+"/info")
			_, gossip := getWith(t, web, n.HTTPURL()+"/gossip")
			for _, key := range []string{
				`"dbVersion": "26.1.0"`, `"properties": []`, `"internalHttpEndPointIp": "127.0.0.1"`, `"internalHttpEndPointPort": `,
			} {
				require.Equal(t, g == core.Generation261, strings.Contains(info+gossip, key), key)
			}
		})
	}
}

// webReply is a reply without its body.
type webReply struct{ StatusCode, ProtoMajor int }

func getWith(t *testing.T, web *http.Transport, url string) (reply webReply, body string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	require.NoError(t, err)
	got, err := (&http.Client{Transport: web}).Do(r)
	require.NoError(t, err)
	b, err := io.ReadAll(got.Body)
	require.NoError(t, err)
	require.NoError(t, got.Body.Close())
	return webReply{got.StatusCode, got.ProtoMajor}, string(b)
}
