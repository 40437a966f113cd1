package devserver

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// indexed returns the types of the events in the index of the category order.
func (f fixture) indexed(c *eventstore.Client) []string {
	f.t.Helper()
	return f.types(c, eventstore.AllStreams, eventstore.StreamPrefix("$idx-ce-order"))
}

// A reset deletes the data and ends every fault, but keeps the addresses.
func TestResetDeletesEverythingAndEndsAllFaults(t *testing.T) {
	for name, cfg := range setups {
		run(t, name, cfg, func(t *testing.T, f fixture) {
			c, before := f.client(), f.ConnectionString()
			require.NoError(t, f.add(c, "old"))
			for _, path := range []string{"/projections/delay?by=10m", "/indexes/delay?by=10m", "/connections/pause", "/nodes/leader/kill"} {
				f.fault(path)
			}
			st := f.fault("/reset")
			require.Equal(t, before, st.ConnectionString)
			require.NotNil(t, st.Leader)
			for _, node := range st.Nodes {
				require.True(t, node.Running)
			}
			require.NoError(t, f.add(c, "new"))
			time.Sleep(time.Second)
			require.Equal(t, []string{"new"}, f.types(c, "order-1"))
			require.Equal(t, []string{"new"}, f.types(c, "$ce-order"))
			require.Equal(t, []string{"new"}, f.indexed(c))
		})
	}
}

func TestAPauseHoldsRequestsUntilResume(t *testing.T) {
	for name, cfg := range setups {
		run(t, name, cfg, func(t *testing.T, f fixture) {
			c, done := f.client(), make(chan error, 1)
			f.fault("/connections/pause")
			go func() { done <- f.add(c, "placed") }()
			time.Sleep(time.Second)
			require.Empty(t, done)
			f.fault("/connections/resume")
			require.NoError(t, <-done)
			require.Equal(t, []string{"placed"}, f.types(c, "order-1"))
		})
	}
}

func TestACutClosesConnections(t *testing.T) {
	for name, cfg := range setups {
		run(t, name, cfg, func(t *testing.T, f fixture) {
			c := f.client()
			raw, err := f.network.Dial(t.Context(), "tcp", f.Address())
			require.NoError(t, err)
			synctest.Wait()
			f.fault("/connections/cut")
			require.NoError(t, raw.SetReadDeadline(time.Now().Add(time.Second)))
			_, err = raw.Read(make([]byte, 1))
			require.ErrorIs(t, err, io.EOF)
			require.NoError(t, f.add(c, "placed"))
		})
	}
}

func TestKilledNodesKeepTheirEvents(t *testing.T) {
	for name, cfg := range setups {
		run(t, name, cfg, func(t *testing.T, f fixture) {
			c := f.client()
			require.NoError(t, f.add(c, "before"))
			overTCP := "tcp://admin:changeit@" + f.server.TCP
			if cfg.TLS {
				overTCP = "tls://admin:changeit@" + f.server.TCP + "?tlsInsecureSkipVerify=true"
			}
			require.NoError(t, f.connect(overTCP).Ping(t.Context()))
			f.fault("/connections/pause") // a node must end although it cannot say goodbye
			var st state
			for id := range f.addresses {
				for range 2 {
					st = f.fault(fmt.Sprintf("/nodes/%d/kill", id))
					require.False(t, st.Nodes[id].Running)
				}
			}
			require.Nil(t, st.Leader)
			f.fault("/connections/resume")
			_, err := f.network.Dial(t.Context(), "tcp", f.Address())
			require.Error(t, err)
			f.rejects(f.post("/wait"), http.StatusConflict, "not ready")

			for id := range f.addresses {
				for range 2 {
					require.True(t, f.fault(fmt.Sprintf("/nodes/%d/start", id)).Nodes[id].Running)
				}
			}
			require.NotNil(t, f.fault("/wait").Leader)
			require.NoError(t, f.add(c, "after"))
			require.Equal(t, []string{"before", "after"}, f.types(c, "order-1"))
		})
	}
}

func TestEachWayToChangeTheLeader(t *testing.T) {
	for fault, undo := range map[string]string{
		"/elect": "/wait", "/nodes/leader/kill": "/nodes/%d/start", "/nodes/leader/pause": "/nodes/%d/resume", "/nodes/leader/isolate": "/heal",
	} {
		run(t, fault, setups["cluster"], func(t *testing.T, f fixture) {
			c, old := f.client(), *f.fault("/wait").Leader
			require.NoError(t, f.add(c, "before"))
			node := f.fault(fault).Nodes[old]
			require.Equal(t, []bool{strings.HasSuffix(fault, "pause"), strings.HasSuffix(fault, "isolate")}, []bool{node.Paused, node.Isolated})
			require.NotEqual(t, old, *f.fault("/wait").Leader)
			require.NoError(t, f.add(c, "after"))

			f.fault(strings.Replace(undo, "%d", fmt.Sprint(old), 1))
			require.Equal(t, nodeState{ID: old, Address: node.Address, Running: true}, f.fault("/wait").Nodes[old])
			require.Equal(t, old, *f.fault(fmt.Sprint("/elect?node=", old)).Leader)
			require.Equal(t, []string{"before", "after"}, f.types(c, "order-1"))
		})
	}
}

func TestElectSkipsANodeThatIsDown(t *testing.T) {
	run(t, "cluster", setups["cluster"], func(t *testing.T, f fixture) {
		old := *f.state().Leader
		down, other := (old+1)%3, (old+2)%3
		f.fault(fmt.Sprintf("/nodes/%d/kill", down))
		require.Equal(t, other, *f.fault("/elect").Leader)
		f.rejects(f.post(fmt.Sprint("/elect?node=", down)), http.StatusConflict, fmt.Sprint("node ", down))
		f.rejects(f.post(fmt.Sprintf("/nodes/%d/pause", down)), http.StatusConflict, "is down: start it first")

		f.fault("/nodes/leader/kill")
		f.rejects(f.post("/nodes/leader/kill"), http.StatusConflict, "there is no leader: timed out after 30s")
	})
}

func TestDelays(t *testing.T) {
	for path, read := range map[string]func(fixture, *eventstore.Client) []string{
		"/projections/delay": func(f fixture, c *eventstore.Client) []string { return f.types(c, "$ce-order") },
		"/indexes/delay":     fixture.indexed,
	} {
		for _, name := range []string{"single", "cluster"} {
			run(t, name+path, setups[name], func(t *testing.T, f fixture) {
				c := f.client()
				require.NoError(t, f.add(c, "before"))
				f.fault(path + "?by=2s")
				require.NoError(t, f.add(c, "first"))
				time.Sleep(time.Second)
				require.NoError(t, f.add(c, "second"))
				time.Sleep(900 * time.Millisecond)
				require.Equal(t, []string{"before"}, read(f, c))
				time.Sleep(400 * time.Millisecond)
				require.Equal(t, []string{"before", "first"}, read(f, c))

				f.fault(path + "?by=10m")
				time.Sleep(5 * time.Second)
				require.Equal(t, []string{"before", "first"}, read(f, c), "the new delay applies to events that wait")
				f.fault(path + "?by=0")
				time.Sleep(100 * time.Millisecond)
				require.Equal(t, []string{"before", "first", "second"}, read(f, c))

				f.fault(path + "?by=10m")
				leader := *f.state().Leader
				f.fault("/nodes/leader/kill")
				f.fault(fmt.Sprintf("/nodes/%d/start", leader))
				f.fault("/wait")
				require.NoError(t, f.add(c, "third"))
				time.Sleep(5 * time.Second)
				require.Equal(t, []string{"before", "first", "second"}, read(f, c), "the delay outlasts a restart")
			})
		}
	}
}

func TestWrongRequestsChangeNothing(t *testing.T) {
	run(t, "single", setups["single"], func(t *testing.T, f fixture) {
		c := f.client()
		require.NoError(t, f.add(c, "placed"))
		for path, want := range map[string]string{
			"/nodes/1/kill": "a number from 0 to 0", "/nodes/-1/kill": `no node "-1"`, "/nodes/%1B%C3%A4/kill": `no node "\x1bä"`, "/kill": "POST /nodes/{node}/kill",
		} {
			f.rejects(f.post(path), http.StatusNotFound, want)
		}
		for path, want := range map[string]string{
			"/indexes/delay": "such as by=500ms", "/indexes/delay?by=500": `got "500"`, "/indexes/delay?by=-1s": "from 0 to 10m",
			"/projections/delay?by=11m": "from 0 to 10m", "/reset?node=1": `no parameter "node"`, "/reset?%zz": "invalid query",
		} {
			f.rejects(f.post(path), http.StatusBadRequest, want)
		}
		for _, path := range []string{"/elect", "/heal", "/nodes/0/pause", "/nodes/0/resume", "/nodes/leader/isolate"} {
			f.rejects(f.post(path), http.StatusConflict, "--cluster 3")
		}
		r := f.post("/reset")
		r.Method = http.MethodGet
		f.rejects(r, http.StatusNotFound, "POST /reset")
		r = f.post("/reset")
		r.Host = "rebound.example:2100"
		f.rejects(r, http.StatusForbidden, "Host header")
		r = f.post("/reset")
		r.Header.Set("Origin", "http://localhost:3000")
		f.rejects(r, http.StatusForbidden, "web pages")
		r = httptest.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/elect", strings.NewReader(`{"node":1}`))
		f.rejects(r, http.StatusBadRequest, "must not have a body")
		require.Equal(t, []string{"placed"}, f.types(c, "order-1"))
	})
}

// A route that waits for an election must not keep out the request that makes it possible.
func TestAWaitDoesNotBlockOtherRoutes(t *testing.T) {
	run(t, "cluster", setups["cluster"], func(t *testing.T, f fixture) {
		f.fault("/nodes/leader/kill")
		f.fault("/nodes/leader/kill")
		waited := make(chan int)
		go func() { waited <- f.request(f.post("/wait")).Code }()
		time.Sleep(10 * time.Second)
		for id := range f.addresses {
			f.fault(fmt.Sprintf("/nodes/%d/start", id))
		}
		require.Equal(t, http.StatusOK, <-waited)
	})
}

func TestAResetFailsRequestsThatWait(t *testing.T) {
	run(t, "cluster", setups["cluster"], func(t *testing.T, f fixture) {
		f.fault("/nodes/leader/kill")
		f.fault("/nodes/leader/kill")
		replies := make(chan string)
		send := func(paths ...string) {
			for _, path := range paths {
				go func() { replies <- f.request(f.post(path)).Body.String() }()
			}
		}
		time.Sleep(10 * time.Second)
		send("/nodes/leader/kill", "/elect", "/wait")
		time.Sleep(time.Second)
		f.fault("/reset")
		for range 3 {
			require.Contains(t, <-replies, "was reset")
		}
		for _, node := range f.fault("/wait").Nodes {
			require.True(t, node.Running)
		}
	})
}

func TestConcurrentResetsSucceed(t *testing.T) {
	run(t, "cluster", setups["cluster"], func(t *testing.T, f fixture) {
		statuses := make(chan int)
		for range 4 {
			go func() { statuses <- f.request(f.post("/reset")).Code }()
		}
		for range 4 {
			require.Equal(t, http.StatusOK, <-statuses)
		}
	})
}

func TestEachRouteIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/programs/test-server.md")
	require.NoError(t, err)
	for _, route := range new(Server).routes() {
		require.Contains(t, string(page), "`"+strings.NewReplacer("{$}", "", "{node}", "N").Replace(route.pattern))
	}
}
