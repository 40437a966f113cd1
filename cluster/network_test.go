package cluster

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/pause"
)

// withInstances returns a document for members such as "a1 b2", each a host and the number of its start. The first one leads.
func withInstances(members string) string {
	var all []string
	state := "Master"
	for m := range strings.FieldsSeq(members) {
		all = append(all, fmt.Sprintf(`{"instanceId":%q,"state":%q,"isAlive":true,"externalTcpIp":%[3]q,"externalTcpPort":1,`+
			`"externalHttpIp":%[3]q,"externalHttpPort":2113}`, uuid.NewSHA1(uuid.Nil, []byte(m)), state, m[:1]))
		state = "Slave"
	}
	return `{"members":[` + strings.Join(all, ",") + `]}`
}

func TestARememberedAddressLeadsOnlyToItsCluster(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string
		isSame        bool
	}{
		"a new leader":                      {"b1 a1 c1", "a1 b1 c1", true},
		"all peers were replaced":           {"b1 a1 c1", "a1 x1 y1", true},
		"it has restarted, and one is new":  {"b1 a1 c1", "a2 b1 x1", true},
		"all have restarted":                {"b1 a1 c1", "a2 b2 c2", true},
		"the same single node":              {"a1", "a1", true},
		"another single node":               {"a1", "a2", false},
		"a single node in a member's place": {"b1 a1 c1", "a2", false},
		"another cluster":                   {"b1 a1 c1", "a2 x1 y1", false},
		"another cluster at two addresses":  {"b1 a1 c1", "a2 b2 y1", false},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *testCluster) {
				w.serve("seed:2113", serveText(t, withInstances(c.before)))
				w.serve("a:2113", serveText(t, withInstances(c.after)))
				inDNS := []string{"seed"}
				g := w.gossip(Config{DNS: "cluster.example:2113", Lookup: func(ctx context.Context, _ string) ([]string, error) {
					return inDNS, pause.For(ctx, 500*time.Millisecond) // so that the remembered addresses reply first
				}})
				_, err := g.Resolve(t.Context())
				require.NoError(t, err)

				inDNS = nil
				addr, err := g.Resolve(t.Context())
				if !c.isSame {
					require.ErrorContains(t, err, "a:2113: this former member may belong to another cluster")
					inDNS = []string{"a"}
					addr, err = g.Resolve(t.Context())
				}
				require.NoError(t, err)
				require.Equal(t, "a:1", addr)
			})
		})
	}
}

func TestDiscoveryOnASlowNetwork(t *testing.T) {
	for _, delay := range []time.Duration{1100 * time.Millisecond, 5 * time.Second} {
		for range 10 { // the order is random
			withCluster(t, func(t *testing.T, w *testCluster) {
				w.serve("a:2113", replyWith("Unknown a:1, Master b:1 dead"))
				w.serve("b:2113", replyWith("Slave a:1 dead, Master b:1"))
				addr, err := gossip(t, Config{
					DNS: "cluster.example:2113", MaxTimeout: 7 * time.Second,
					Lookup: func(ctx context.Context, _ string) ([]string, error) {
						err := pause.For(ctx, delay)
						if err != nil {
							return nil, err
						}
						return []string{"a", "b"}, nil
					},
					Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
						err := pause.For(ctx, delay)
						if err != nil {
							return nil, err
						}
						return w.Dial(ctx, network, addr)
					},
				}).Resolve(t.Context())
				require.NoError(t, err)
				require.Equal(t, "b:1", addr)
				require.LessOrEqual(t, time.Since(w.begun), 2*delay+100*time.Millisecond)
			})
		}
	}
}

func TestASilentNodeDoesNotHideOneThatStartsLate(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		w.silent("a:2113")
		var isUp atomic.Bool
		w.serve("b:2113", func(rw http.ResponseWriter, r *http.Request) {
			if isUp.Load() {
				replyWith("Master b:1")(rw, r)
			}
		})
		g := w.gossip(Config{Seeds: []string{"a:2113", "b:2113"}, MaxTimeout: time.Minute})
		_, err := g.Resolve(t.Context())
		require.ErrorIs(t, err, ErrNoGossip)
		require.NotErrorIs(t, err, context.Canceled)
		require.Equal(t, time.Minute, time.Since(w.begun))

		time.AfterFunc(3*time.Second, func() { isUp.Store(true) })
		_, err = g.Resolve(t.Context())
		require.NoError(t, err)
		require.Less(t, time.Since(w.begun), time.Minute+4500*time.Millisecond)
	})
}

func TestANegativeTimeoutIsTheDefault(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		w.silent("a:2113")
		_, err := w.gossip(Config{Seeds: []string{"a:2113"}, Timeout: -time.Minute}).Resolve(t.Context())
		require.ErrorIs(t, err, ErrNoGossip)
		require.Equal(t, time.Second, time.Since(w.begun))
	})
}

func TestIsCutOff(t *testing.T) {
	const healthy, alone = "Slave a:1, Master b:1", "Slave a:1, Master b:1 dead"
	for name, c := range map[string]struct {
		own, other string
		want       bool
	}{
		"healthy":                 {healthy, healthy, false},
		"another node is cut off": {healthy, "Slave a:1 dead, Master b:1 dead, Slave c:1", false},
		"nobody leads":            {alone, "Slave a:1 dead, Unknown b:1", false},
		"it catches up":           {alone, "CatchingUp a:1, Master b:1", false},
		"it is taken for dead":    {alone, "Slave a:1 dead, Master b:1", true},
		"it is forgotten":         {alone, "Master b:1", true},
		"it cannot replicate":     {alone, "PreReplica a:1, Master b:1", true},
	} {
		withCluster(t, func(t *testing.T, w *testCluster) {
			w.serve("own:1", replyWith(c.own))
			w.serve("other:1", replyWith(c.other))
			g := w.gossip(Config{Seeds: []string{"own:1", "other:1"}})
			g.current = "a:1"
			for range 10 { // the order is random
				require.Equal(t, c.want, g.IsCutOff(t.Context(), "a:1"), name)
			}
			require.False(t, g.IsCutOff(t.Context(), "alias:1"), name)
		})
	}
}

func TestOnlyItsOwnClusterJudgesANode(t *testing.T) {
	for name, c := range map[string]struct {
		atSeed, atPeer string // later
		want           bool
	}{
		"the seed leads to another cluster": {"x1 y1", "b1 a1", false},
		"and no member replies":             {"x1 y1", "", false},
		"its cluster has forgotten it":      {"b1 c1", "", true},
	} {
		withCluster(t, func(t *testing.T, w *testCluster) {
			w.serve("first:2113", serveText(t, withInstances("b1 a1")))
			w.serve("later:2113", serveText(t, withInstances(c.atSeed)))
			w.serve("b:2113", serveText(t, withInstances(c.atPeer)))
			g := w.gossip(Config{Seeds: []string{"first:2113"}, Preference: Follower})
			addr, err := g.Resolve(t.Context())
			require.NoError(t, err)
			g.cfg.Seeds = []string{"later:2113"}
			for range 10 { // the order is random
				_, err = g.Members(t.Context())
				require.NoError(t, err)
				require.Equal(t, c.want, g.IsCutOff(t.Context(), addr), name)
			}
		})
	}
}
