package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// testCluster has nodes that serve HTTP in virtual time. asked has the addresses of the requests, in order.
type testCluster struct {
	*memnet.Network

	t     *testing.T
	begun time.Time
	mu    sync.Mutex
	asked []string
}

// withCluster runs a test in virtual time.
func withCluster(t *testing.T, run func(t *testing.T, testCluster *testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		run(t, &testCluster{Network: memnet.New(), t: t, begun: time.Now()})
	})
}

func (w *testCluster) serve(addr string, h http.HandlerFunc) {
	w.t.Helper()
	l, err := w.Listen("tcp", addr)
	require.NoError(w.t, err)
	var handlers sync.WaitGroup
	srv := &http.Server{ReadHeaderTimeout: time.Hour, Handler: http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		handlers.Add(1)
		defer handlers.Done()
		w.mu.Lock()
		w.asked = append(w.asked, addr)
		w.mu.Unlock()
		h(rw, r)
	})}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = srv.Serve(l)
	}()
	w.t.Cleanup(func() { _ = srv.Close(); <-done; handlers.Wait() })
}

// silent listens at an address and never replies.
func (w *testCluster) silent(addr string) {
	w.t.Helper()
	l, err := w.Listen("tcp", addr)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { _ = l.Close() })
}

// replyWith serves a gossip document. members is a list such as "Leader a:1, Slave b:1 dead".
func replyWith(members string) http.HandlerFunc {
	var all []string
	for m := range strings.SplitSeq(members, ", ") {
		f := strings.Fields(m)
		host, port, _ := net.SplitHostPort(f[1])
		all = append(all, fmt.Sprintf(`{"state":%q,"isAlive":%v,"externalTcpIp":%q,"externalTcpPort":%s,"externalHttpIp":%q,"externalHttpPort":2113}`,
			f[0], len(f) == 2, host, port, host))
	}
	return func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"members":[`+strings.Join(all, ",")+`]}`)
	}
}

func (w *testCluster) gossip(cfg Config) *Gossip {
	w.t.Helper()
	cfg.Dial = w.Dial
	return gossip(w.t, cfg)
}

// Some nodes never reply, are dead, or send an endless reply. The good one is found within the timeout, in whatever
// order the nodes are asked.
func TestSlowSeedsDoNotDelayResolve(t *testing.T) {
	for range 20 { // the order is random
		withCluster(t, func(t *testing.T, w *testCluster) {
			w.silent("silent:1")
			w.silent("silent:2")
			drips := func(rw http.ResponseWriter, r *http.Request) {
				for r.Context().Err() == nil {
					_, _ = io.WriteString(rw, " ")
					_ = http.NewResponseController(rw).Flush()
					time.Sleep(100 * time.Millisecond)
				}
			}
			w.serve("drips:1", drips)
			w.serve("endless:1", func(rw http.ResponseWriter, _ *http.Request) {
				for {
					if _, err := rw.Write(bytes.Repeat([]byte(" "), 1<<16)); err != nil {
						return
					}
				}
			})
			w.serve("good:1", replyWith("Slave a:1, Master b:1"))
			g := w.gossip(Config{Seeds: []string{"silent:1", "silent:2", "drips:1", "endless:1", "dead:1", "good:1"}})
			begun := time.Now()
			addr, err := g.Resolve(t.Context())
			require.NoError(t, err)
			require.Equal(t, "b:1", addr)
			require.LessOrEqual(t, time.Since(begun), 500*time.Millisecond)

			begun = time.Now()
			_, err = w.gossip(Config{Seeds: []string{"drips:1", "silent:1", "endless:1"}}).Resolve(t.Context())
			require.ErrorIs(t, err, ErrNoGossip)
			require.ErrorContains(t, err, "more than 1048576 bytes")
			require.LessOrEqual(t, time.Since(begun), 1200*time.Millisecond)
		})
	}
}

// When the cluster is healthy, a client asks one node only.
func TestOneGoodReplyIsEnough(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		for _, seed := range []string{"a:2113", "b:2113", "c:2113"} {
			w.serve(seed, replyWith("Slave a:1, Master b:1, Slave c:1"))
		}
		g := w.gossip(Config{Seeds: []string{"a:2113", "b:2113", "c:2113"}})
		first := make(map[string]bool)
		for n := range 50 {
			_, err := g.Resolve(t.Context())
			require.NoError(t, err)
			require.Len(t, w.asked, n+1)
			first[w.asked[n]] = true
		}
		require.Len(t, first, 3, "the order is random")
	})
}

// If the first nodes that reply know of no leader, the others are asked too. The new leader is the first to know of its
// election.
func TestNodesAreAskedUntilOneKnowsTheLeader(t *testing.T) {
	for range 20 {
		withCluster(t, func(t *testing.T, w *testCluster) {
			outdated := "Master a:1 dead, Slave b:1, Slave c:1"
			w.serve("b:2113", replyWith(outdated))
			w.serve("d:2113", replyWith(outdated))
			w.silent("a:2113")
			w.serve("c:2113", replyWith("Master a:1 dead, Slave b:1, Master c:1"))
			g := w.gossip(Config{Seeds: []string{"a:2113", "b:2113", "c:2113", "d:2113"}})
			addr, err := g.Resolve(t.Context())
			require.NoError(t, err)
			require.Equal(t, "c:1", addr)
			require.LessOrEqual(t, time.Since(w.begun), 100*time.Millisecond)
			for range 10 {
				addr, err = g.Leader(t.Context())
				require.NoError(t, err)
				require.Equal(t, "c:1", addr)
				_, err = g.Leader(t.Context(), "x:1", "c:1")
				require.ErrorIs(t, err, ErrNoNode)
				require.ErrorContains(t, err, ") is known not to be the leader")
			}
		})
	}
	withCluster(t, func(t *testing.T, w *testCluster) {
		// No node knows of a leader. After the timeout, the best member is picked.
		w.serve("b:2113", replyWith("Master a:1 dead, Slave b:1, PreReplica c:1"))
		w.silent("a:2113")
		g := w.gossip(Config{Seeds: []string{"a:2113", "b:2113"}})
		addr, err := g.Resolve(t.Context())
		require.NoError(t, err)
		require.Equal(t, "b:1", addr)
		require.Equal(t, time.Second, time.Since(w.begun))
		_, err = g.Leader(t.Context())
		require.ErrorIs(t, err, ErrNoNode)
		require.ErrorContains(t, err, `a:1 ("Master") is dead; b:1 ("Slave") is not the leader`)
	})
}

// A node whose gossip is outdated decides only until connecting to the node that it names has failed.
func TestOutdatedGossipIsIgnoredAfterAFailure(t *testing.T) {
	for _, connected := range []bool{false, true} {
		withCluster(t, func(t *testing.T, w *testCluster) {
			w.serve("outdated:1", replyWith("Master gone:1, Slave b:1"))
			w.serve("b:2113", replyWith("Master gone:1 dead, Master b:1"))
			g := w.gossip(Config{Seeds: []string{"outdated:1", "b:2113"}})
			for range 20 {
				addr, err := g.Resolve(t.Context())
				require.NoError(t, err)
				if addr == "gone:1" {
					g.Failed(addr, connected)
					break
				}
			}
			for range 20 {
				addr, err := g.Resolve(t.Context())
				require.NoError(t, err)
				require.Equal(t, "b:1", addr)
			}
			require.Contains(t, w.asked, "outdated:1")
			time.Sleep(10 * time.Second)
			got := make(map[string]bool)
			for range 50 {
				addr, err := g.Resolve(t.Context())
				require.NoError(t, err)
				got[addr] = true
			}
			require.Len(t, got, 2, "after 10 s the failure does not count any more")
		})
	}
}

// A node that could not be reached is picked after all others. One whose connection was lost is picked after its
// equals.
func TestFailedNodesAreLessPreferred(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		w.serve("a:2113", replyWith("Master a:1, Slave b:1, Slave c:1"))
		seeds := []string{"a:2113"}
		pick := func(g *Gossip) string {
			t.Helper()
			addr, err := g.Resolve(t.Context())
			require.NoError(t, err)
			return addr
		}
		g := w.gossip(Config{Seeds: seeds})
		g.Failed("a:1", true)
		require.Equal(t, "a:1", pick(g), "a leader with a lost connection is better than a follower")
		g.Failed("a:1", false)
		require.Contains(t, "b:1 c:1", pick(g))
		g.Failed("b:1", false)
		require.Equal(t, "c:1", pick(g))
		g.Failed("c:1", false)
		require.Equal(t, "a:1", pick(g), "all nodes have failed")
		time.Sleep(10*time.Second - 1)
		require.Len(t, g.failures, 3)
		time.Sleep(time.Nanosecond)
		g.Failed("x:1", true)
		require.Len(t, g.failures, 1, "old failures are removed")

		g = w.gossip(Config{Seeds: seeds, Preference: Follower})
		first := pick(g)
		for range 50 {
			require.Equal(t, first, pick(g), "the same node among equals")
		}
		g.Failed(first, true)
		second := pick(g)
		require.NotEqual(t, first, second)
		time.Sleep(time.Minute)
		for range 50 {
			require.Equal(t, second, pick(g))
		}
		require.Equal(t, "a:1", func() string { addr, _ := g.Leader(t.Context()); return addr }())
		require.Equal(t, second, pick(g))
	})
}

// A node was killed and started again, and is elected leader. Leader returns it, although connecting to it failed a few
// seconds ago.
func TestLeaderReturnsANodeThatHasFailedBefore(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		seeds := []string{"a:2113", "b:2113"}
		for _, seed := range seeds {
			w.serve(seed, replyWith("Slave a:1, Master b:1"))
		}
		g := w.gossip(Config{Seeds: seeds})
		for _, connected := range []bool{true, false} {
			g.Failed("b:1", connected)
			addr, err := g.Leader(t.Context(), "a:1")
			require.NoError(t, err)
			require.Equal(t, "b:1", addr)
		}
		addr, err := g.Resolve(t.Context())
		require.NoError(t, err)
		require.Equal(t, "a:1", addr, "without the need for a leader, a reachable node is better")
	})
}

// Advertised addresses are translated, also for gossip requests. Seeds are not translated. A member that Translate
// refuses is neither picked nor asked.
func TestAddressesAreTranslatedOrRefused(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		document := replyWith("Master 10.0.0.1:1113, Slave 10.0.0.2:1113, Slave 192.0.2.7:1113, Slave 10.0.0.9:1113")
		w.serve("seed:1", document)
		w.serve("outside:1", document)
		var translated []string
		g := w.gossip(Config{Seeds: []string{"seed:1"}, Preference: Follower, Translate: func(addr string) (string, error) {
			translated = append(translated, addr)
			switch addr {
			case "10.0.0.1:2113":
				return "outside:1", nil
			case "10.0.0.2:1113":
				return "outside:1113", nil
			case "10.0.0.9:1113":
				return "nowhere", nil
			}
			return "", errors.New("not one of ours")
		}})
		addr, err := g.Resolve(t.Context())
		require.NoError(t, err)
		require.Equal(t, "10.0.0.2:1113", addr, "the advertised address")
		require.Equal(t, []seed{{addr: "10.0.0.1:2113", dial: "outside:1"}}, g.known)
		require.NotContains(t, translated, "seed:1")
		g.cfg.Seeds = nil
		_, err = g.Members(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{"seed:1", "outside:1"}, w.asked)

		g = w.gossip(Config{Seeds: []string{"seed:1"}, Translate: func(string) (string, error) { return "", errors.New("not one of ours") }})
		_, err = g.Resolve(t.Context())
		require.ErrorIs(t, err, ErrNoNode)
		require.ErrorContains(t, err, `192.0.2.7:1113 ("Slave") is refused by the address translation: not one of ours`)
	})
}

// When the address of a member is translated, its certificate must still be for the advertised host.
func TestTheCertificateIsForTheAdvertisedHost(t *testing.T) {
	addr, trust := secureNode(t, serving(t, "cluster-4.1.4/secure-n1.json"))
	for host, fits := range map[string]bool{"example.com:1": true, "example.org:1": false} {
		g := gossip(t, Config{Seeds: []string{"unused:1"}, TLS: trust})
		a := g.askNode(t.Context(), seed{addr: host, dial: addr})
		if fits {
			require.NoError(t, a.err)
			continue
		}
		require.ErrorIs(t, a.err, ErrRefused)
		require.ErrorContains(t, a.err, "example.org")
	}
}

// All results of the DNS lookups are asked: IPv4 and IPv6 addresses, and SRV records with their own ports.
func TestAllResultsOfDNSAreAsked(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		w.serve("10.0.0.1:2113", http.NotFound)
		w.serve("[2001:db8::1]:2113", http.NotFound)
		w.serve("n1.example:30778", http.NotFound)
		var lookedUp []string
		var mu sync.Mutex
		record := func(name string) {
			mu.Lock()
			defer mu.Unlock()
			lookedUp = append(lookedUp, name)
		}
		cfg := Config{
			Lookup: func(_ context.Context, host string) ([]string, error) {
				record(host)
				return []string{"10.0.0.1", "2001:db8::1"}, nil
			},
			LookupSRV: func(_ context.Context, name string) ([]*net.SRV, error) {
				record(name)
				return []*net.SRV{{Target: "n1.example.", Port: 30778}}, nil
			},
		}
		ask := func(dns string) (asked, names []string, err error) {
			w.asked, lookedUp = nil, nil
			cfg.DNS = dns
			_, err = w.gossip(cfg).Resolve(t.Context())
			slices.Sort(w.asked)
			slices.Sort(lookedUp)
			return w.asked, lookedUp, err
		}
		asked, names, err := ask("cluster.example:2113")
		require.ErrorIs(t, err, ErrNoGossip)
		require.Equal(t, []string{"10.0.0.1:2113", "[2001:db8::1]:2113", "n1.example:30778"}, asked)
		require.Equal(t, []string{"_eventstore._tcp.cluster.example", "cluster.example"}, names)

		asked, names, _ = ask("_gossip._tcp.cluster.example:1")
		require.Equal(t, []string{"n1.example:30778"}, asked)
		require.Equal(t, []string{"_gossip._tcp.cluster.example"}, names)

		asked, _, _ = ask("10.0.0.1:2113")
		require.NotContains(t, asked, "n1.example:30778", "an IP address has no SRV records")

		cfg.LookupSRV = nil
		asked, names, _ = ask("cluster.example:2113")
		require.Len(t, asked, 2)
		require.Len(t, names, 1, "with a custom Lookup, the real DNS is not used for SRV records")

		cfg.LookupSRV = func(context.Context, string) ([]*net.SRV, error) { return nil, errors.New("no such records") }
		_, _, err = ask("cluster.example:2113")
		require.NotContains(t, err.Error(), "no such records", "most names have no SRV records")
		_, _, err = ask("_gossip._tcp.cluster.example:1")
		require.ErrorContains(t, err, "resolve _gossip._tcp.cluster.example: no such records")
	})
}

// A name server that does not reply delays Resolve only if no other node is known, and then for the timeout.
func TestASlowNameServer(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		hangs := true
		w.serve("a:2113", replyWith("Master a:1"))
		w.serve("10.0.0.1:2113", replyWith("Master a:1"))
		g := w.gossip(Config{DNS: "cluster.example:2113", Lookup: func(ctx context.Context, _ string) ([]string, error) {
			if hangs {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return []string{"10.0.0.1"}, nil
		}})
		_, err := g.Resolve(t.Context())
		require.ErrorIs(t, err, ErrNoGossip)
		require.ErrorContains(t, err, "resolve cluster.example")
		require.Equal(t, time.Second, time.Since(w.begun))
		hangs = false
		_, err = g.Resolve(t.Context())
		require.NoError(t, err)
		hangs = true
		begun := time.Now()
		_, err = g.Resolve(t.Context())
		require.NoError(t, err)
		require.Zero(t, time.Since(begun), "a known member is asked at the same time")
	})
}

// The number of nodes from one lookup is limited.
func TestTheNumberOfNodesFromDNSIsLimited(t *testing.T) {
	withCluster(t, func(t *testing.T, _ *testCluster) {
		var addrs []string
		for i := range 1000 {
			addrs = append(addrs, fmt.Sprintf("10.0.%d.%d", i/250, i%250))
		}
		dials := 0
		g := gossip(t, Config{
			DNS:    "cluster.example:2113",
			Lookup: func(context.Context, string) ([]string, error) { return addrs, nil },
			Dial: func(context.Context, string, string) (net.Conn, error) {
				dials++
				return nil, errors.New("connection refused")
			},
		})
		_, err := g.Resolve(t.Context())
		require.ErrorIs(t, err, ErrNoGossip)
		require.Equal(t, maxSeeds, dials)
	})
}

// There is one warning for each unknown state, and the number of warnings is limited.
func TestAnUnknownStateIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	g := picker(t, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	for range 10 {
		g.chooseMember([]Member{{State: "Dreaming", Alive: true, TCP: "a:1"}, {State: "Leader", Alive: true, TCP: "b:1"}, {State: "Mad", TCP: "c:1"}}, Leader, nil)
	}
	require.Equal(t, 1, strings.Count(log.String(), "state=Dreaming"))
	require.Equal(t, 1, strings.Count(log.String(), "level=WARN"))
	for i := range 100 {
		g.chooseMember([]Member{{State: fmt.Sprint(i, strings.Repeat("x", 1000)), Alive: true, TCP: "a:1"}}, Leader, nil)
	}
	require.Equal(t, maxWarnings, strings.Count(log.String(), "level=WARN"))
	require.Less(t, log.Len(), 300*maxWarnings)
}

// When the context ends, Resolve returns at once, and no goroutine is left.
func TestAnEndedContextEndsAllRequests(t *testing.T) {
	withCluster(t, func(t *testing.T, w *testCluster) {
		w.silent("a:1")
		w.silent("b:1")
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond)
		defer cancel()
		_, err := w.gossip(Config{Seeds: []string{"a:1", "b:1", "c:1"}}).Resolve(ctx)
		require.ErrorIs(t, err, ErrNoGossip)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 150*time.Millisecond, time.Since(w.begun))
	})
}

// Dialling ends with its request, although http.Transport would let it continue.
func TestDiallingEndsWithTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialing := 0
		g := gossip(t, Config{Seeds: []string{"a:1"}, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			dialing++
			<-ctx.Done()
			dialing--
			return nil, ctx.Err()
		}})
		_, err := g.Resolve(t.Context())
		require.ErrorIs(t, err, ErrNoGossip)
		synctest.Wait()
		require.Zero(t, dialing)
	})
}

// The resolver of Go returns the valid records together with an error about the others.
func TestOneBadRecordHidesNoOthers(t *testing.T) {
	invalid := errors.New("a record is not valid")
	noHosts := func(context.Context, string) ([]string, error) { return nil, errors.New("no such host") }
	hosts := func(context.Context, string) ([]string, error) { return []string{"good"}, invalid }
	records := func(context.Context, string) ([]*net.SRV, error) {
		return []*net.SRV{{Target: "good.", Port: 1}}, invalid
	}
	for name, cfg := range map[string]Config{
		"SRV records of a service": {DNS: "_gossip._tcp.cluster.example:1", Lookup: noHosts, LookupSRV: records},
		"SRV records of a host":    {DNS: "cluster.example:1", Lookup: noHosts, LookupSRV: records},
		"addresses":                {DNS: "cluster.example:1", Lookup: hosts},
	} {
		withCluster(t, func(t *testing.T, w *testCluster) {
			g := w.gossip(cfg)
			_, err := g.Resolve(t.Context())
			require.ErrorIs(t, err, invalid, "%s: the error is reported when no node replies", name)
			w.serve("good:1", replyWith("Leader a:1"))
			addr, err := g.Resolve(t.Context())
			require.NoError(t, err, name)
			require.Equal(t, "a:1", addr, name)
		})
	}
}

// A member of the last document has the same address as a result of DNS. The certificate is for the name in DNS only.
func TestARefusedMemberDoesNotHideItsAddressInDNS(t *testing.T) {
	addr, trust := secureNode(t, replyWith("Leader a:1"))
	host, port, err := net.SplitHostPort(addr)
	require.NoError(t, err)
	dialled := make(chan struct{})
	onDial := sync.OnceFunc(func() { close(dialled) })
	g := gossip(t, Config{
		DNS: net.JoinHostPort("example.com", port), TLS: trust, Timeout: 30 * time.Second,
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			onDial()
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
		Lookup: func(context.Context, string) ([]string, error) {
			<-dialled // so that the member is asked first
			return []string{host}, nil
		},
	})
	g.known = []seed{{addr: "node.other:2113", dial: addr}}
	found, err := g.Resolve(t.Context())
	require.NoError(t, err)
	require.Equal(t, "a:1", found)
}
