package health_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// fakeAPI returns a client of an HTTP API that answers as a real server does in cases that the embedded one lacks. For nil,
// reply sends nothing.
func fakeAPI(t *testing.T, reply func(path string) any) *admin.Admin {
	t.Helper()
	return fakeAPIAt(t, "127.0.0.1:2113", reply)
}

func fakeAPIAt(t *testing.T, addr string, reply func(path string) any) *admin.Admin {
	t.Helper()
	network := memnet.New()
	l, err := network.Listen("tcp", addr)
	require.NoError(t, err)
	srv := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body := reply(r.URL.Path); body != nil {
			_ = json.NewEncoder(w).Encode(body)
		} else {
			<-r.Context().Done()
		}
	})}
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	a, err := admin.New("http://"+addr, eventstore.WithDialer(network.Dial))
	require.NoError(t, err)
	return a
}

// oldSingleNode is a server that does not answer requests for gossip.
func oldSingleNode(t *testing.T, projections func() []admin.Projection) *admin.Admin {
	t.Helper()
	return fakeAPI(t, func(path string) any {
		list := projections()
		for i := range list {
			if path == "/projection/"+list[i].Name {
				return list[i]
			}
		}
		return map[string]any{
			"/info": admin.Info{Version: "4.1.4.0", State: "master"}, "/subscriptions": []int{},
			"/projections/any": map[string]any{"projections": list},
		}[path]
	})
}

// The positions have the forms of CheckpointTag.ToString in the source of the server.
func TestProjectionsOfRealServers(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		write := func(stream, eventType, data string) string {
			_, err := s.Client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.EventData{Type: eventType, JSON: true, Data: []byte(data)})
			require.NoError(t, err)
			e, err := s.Client.ReadEvent(t.Context(), eventstore.AllStreams, eventstore.End, eventstore.StreamPrefix(stream))
			require.NoError(t, err)
			time.Sleep(time.Second)
			return e.Position.String()
		}
		first := write("order-1", "opened", "{}")
		s.Append("order-2", 10)
		last := write("order-1", "paid", "{}")
		write("order-1", "paid", "not JSON")
		write("$other", "paid", "{}")
		time.Sleep(time.Hour)
		startedAt := time.Now()
		cases := []struct {
			name, status, position string
			progress               float64
			want                   string
		}{
			{"$never", "Stopped", "C:0/P:-1", 0, "disabled"},
			{"$not loaded", "Stopped", "", 0, "disabled"},
			{"$by_category", "Running", last, 100, "ok 0"},
			{"$stuck", "Running", first, 100, "stalled! 11"},
			{"$stopped", "Stopped", first, 100, "stopped! 11"},
			{"never", "Stopped", "C:0/P:-1", 0, "stopped! 12"},
			{"nothing waits", "Stopped", last, 100, "stopped 0"},
			{"by type", "Aborted/Stopped", first + "; paid: -1; open: 0; ", 10, "stopped! 1"},
			{"category", "Running/Paused", "$ce-order: 2", 20, "stalled! 10"},
			{"no handler", "Running", "$ce-order: 2", 100, "ok 0"},
			{"streams", "Stopped (Enabled)", "order-1: -1; order-2: 4; ", 0, "stopped! 8"},
			{"rebuilds", "Running", "order-2: 0", 10, "behind 9"},
			{"faulted", "Faulted (Enabled)", last, 100, "faulted! 0"},
			{"other form", "Running", "1234", 50, "unknown"},
			{"engine 2", "Running", "", 0, "ok"},
			{"engine 2 stopped", "Stopped", "", 0, "stopped"},
			{"one time", "Completed/Stopped/Writing results", "Phase: 1 (completed)", 100, "ok"},
		}
		a := oldSingleNode(t, func() []admin.Projection {
			list := []admin.Projection{{Name: "query", Mode: "Transient", Status: "Faulted"}}
			for _, c := range cases {
				p := admin.Projection{Name: c.name, Status: c.status, Position: c.position, Progress: c.progress, StateReason: "x is not defined\n at line 1"}
				if c.name == "rebuilds" {
					p.Events = time.Since(startedAt).Milliseconds()
				}
				list = append(list, p)
			}
			return list
		})
		r, err := new(health.Checker).Check(t.Context(), serverOf(s.Client, a))
		require.NoError(t, err)
		found := verdicts(r, health.Projection)
		require.Len(t, found, len(cases))
		for _, c := range cases {
			got := found[c.name]
			if lag := itemOf(t, r, c.name).Lag; lag != nil {
				got += fmt.Sprint(" ", *lag)
			}
			require.Equal(t, c.want, got, c.name)
		}
		require.Contains(t, itemOf(t, r, "faulted").Detail, `"x is not defined";`)
		require.Equal(t, []string{`The lag of projection "other form" is unknown: cannot parse the position "1234".`}, r.Notes)
	})
}

func TestASingleNodeWithoutGossip(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		server := serverOf(s.Client, oldSingleNode(t, func() []admin.Projection { return nil }))
		var c health.Checker
		for _, want := range []time.Duration{time.Second, 0} {
			startedAt := time.Now()
			r, err := c.Check(t.Context(), server)
			require.NoError(t, err)
			require.Equal(t, want, time.Since(startedAt))
			require.Equal(t, map[string]string{"127.0.0.1:2113": "ok"}, verdicts(r, health.Node))
			require.Empty(t, r.Notes)
		}
	})
}

func TestAnotherNodeListsALeaderThatHangs(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		follower := fakeAPIAt(t, "127.0.0.1:2123", func(path string) any {
			return map[string]any{
				"/info": admin.Info{Version: "4.1.4.0", State: "slave"},
				"/gossip": json.RawMessage(`{"members": [
					{"state": "Master", "isAlive": true, "externalHttpIp": "127.0.0.1", "externalHttpPort": 2113},
					{"state": "Slave", "isAlive": true, "externalHttpIp": "127.0.0.1", "externalHttpPort": 2123}]}`),
			}[path]
		})
		server := serverOf(s.Client, fakeAPI(t, func(string) any { return nil }))
		server.AnyNode = func(context.Context) (*admin.Admin, error) { return follower, nil }
		r, err := new(health.Checker).Check(t.Context(), server)
		require.NoError(t, err)
		require.Equal(t, map[string]string{"127.0.0.1:2113": "down!", "127.0.0.1:2123": "ok"}, verdicts(r, health.Node))
		require.Len(t, r.Items, 2)
	})
}

func TestAServerThatHangs(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Server.Pause()
		defer s.Server.Resume()
		server, startedAt := serverOf(s.Client, fakeAPI(t, func(string) any { return nil })), time.Now()
		r, err := new(health.Checker).Check(t.Context(), server)
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(startedAt), 15*time.Second)
		require.True(t, r.Incomplete)
		require.Equal(t, 4, strings.Count(strings.Join(r.Notes, ""), "were not checked"), r.Notes)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = new(health.Checker).Check(ctx, server)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
