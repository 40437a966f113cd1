package devserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/server"
)

// maxWait is how long an HTTP request may wait for the cluster to elect a leader.
const maxWait = 30 * time.Second

// serveFunc handles one HTTP route. n is the server or cluster that was in use when the request arrived.
type serveFunc func(r *http.Request, n nodes) error

type route struct {
	pattern    string
	serve      serveFunc
	parameters []string // the query parameters that the route accepts
}

func (s *Server) routes() []route {
	return []route{
		{pattern: "GET /{$}", serve: always(func() {})},
		{pattern: "POST /reset", serve: s.reset},
		{pattern: "POST /connections/cut", serve: always(s.connections.Cut)},
		{pattern: "POST /connections/pause", serve: always(s.connections.Close)},
		{pattern: "POST /connections/resume", serve: always(s.connections.Open)},
		{pattern: "POST /nodes/{node}/kill", serve: s.onNode(s.kill)},
		{pattern: "POST /nodes/{node}/start", serve: s.onNode(s.start)},
		{pattern: "POST /nodes/{node}/pause", serve: s.onNode(s.inCluster((*server.Cluster).Pause, s.paused, true))},
		{pattern: "POST /nodes/{node}/resume", serve: s.onNode(s.inCluster((*server.Cluster).Resume, s.paused, false))},
		{pattern: "POST /nodes/{node}/isolate", serve: s.onNode(s.inCluster(isolate, s.isolated, true))},
		{pattern: "POST /heal", serve: s.heal},
		{pattern: "POST /elect", serve: s.elect, parameters: []string{"node"}},
		{pattern: "POST /wait", serve: s.wait},
		{pattern: "POST /projections/delay", serve: s.setDelay(&s.projections, nodes.HoldProjections), parameters: []string{"by"}},
		{pattern: "POST /indexes/delay", serve: s.setDelay(&s.indexes, nodes.HoldIndexes), parameters: []string{"by"}},
	}
}

// Routes returns the handler for the fault routes, which are described in docs/programs/test-server.md. Serve it on a
// separate listener, so that the faults do not affect it. That page leaves out these details:
//
//   - /reset also deletes the users and groups, and triggers an election in a cluster.
//   - /connections/pause also stops new connections. After /connections/resume, waiting requests are served
//     unless their connection was cut.
//   - /wait also waits until the followers have caught up. While nodes are paused or isolated, it waits only
//     until another node leads.
//   - A delay can be up to 20% or 10 ms longer than requested. A restarted node catches up immediately, so the delay
//     then applies only to later events.
//
// Errors have the form {"error": "..."}, and one of these statuses:
//
//	400  an invalid or unknown parameter, or a request with a body
//	403  a request from a web page, or for a host name other than localhost
//	404  an unknown route or node
//	409  the fault is not possible now; a route that needs a leader first waits up to 30 s for one, or until a reset
//	500  a reset failed, for example because another program took one of the ports
func (s *Server) Routes() http.Handler {
	mux := http.NewServeMux()
	var patterns []string
	for _, route := range s.routes() {
		mux.HandleFunc(route.pattern, func(w http.ResponseWriter, r *http.Request) {
			ctx, cancel := context.WithTimeoutCause(r.Context(), maxWait, fmt.Errorf("timed out after %v", maxWait))
			defer cancel()

			n := s.current()
			err := route.check(r)
			if err == nil {
				err = route.serve(r.WithContext(ctx), n)
			}
			if err != nil && !errors.As(err, new(statusError)) && s.current() != n {
				err = errResetOrStopped
			}
			s.reply(w, err)
		})
		patterns = append(patterns, strings.TrimSuffix(route.pattern, "{$}"))
	}

	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		s.reply(w, reject(http.StatusNotFound, "there is no route %s %q; the routes are %s", r.Method, r.URL.Path, strings.Join(patterns, ", ")))
	})
	return mux
}

// check rejects requests that a web page could have made a browser send, so that websites cannot inject faults. It also
// rejects a body or an unknown parameter, which would otherwise be silently ignored.
func (route route) check(r *http.Request) error {
	if host := (&url.URL{Host: r.Host}).Hostname(); !strings.EqualFold(host, "localhost") && net.ParseIP(host) == nil {
		return reject(http.StatusForbidden, "the Host header must be an IP address or localhost, got %q", r.Host)
	}
	if origin := r.Header.Get("Origin"); origin != "" {
		return reject(http.StatusForbidden, "web pages are not allowed to inject faults, and this request has the Origin header %q", origin)
	}

	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return reject(http.StatusBadRequest, "invalid query %q: %v", r.URL.RawQuery, err)
	}
	for name := range query {
		if !slices.Contains(route.parameters, name) {
			return reject(http.StatusBadRequest, "this route has no parameter %q; its parameters are %q", name, route.parameters)
		}
	}

	if n, _ := r.Body.Read(make([]byte, 1)); n > 0 {
		return reject(http.StatusBadRequest, "the request must not have a body: pass parameters in the query string")
	}
	return nil
}

// state describes the server and its nodes. It is the JSON body of every successful response.
type state struct {
	ConnectionString string      `json:"connectionString"`
	Leader           *int        `json:"leader"`
	Nodes            []nodeState `json:"nodes"`
}

type nodeState struct {
	ID       int    `json:"id"`
	Address  string `json:"address"`
	Running  bool   `json:"running"`
	Paused   bool   `json:"paused"`
	Isolated bool   `json:"isolated"`
}

func (s *Server) state() state {
	s.mu.Lock()
	defer s.mu.Unlock()

	n, st := s.nodes, state{ConnectionString: s.ConnectionString()}
	if leader, ok := n.Leader(); ok {
		st.Leader = &leader
	}
	for id, address := range s.addresses {
		st.Nodes = append(st.Nodes, nodeState{id, address, n.Runs(id), s.paused[id], s.isolated[id]})
	}
	return st
}

// statusError is an error that carries the HTTP status to respond with. Any other error gets 409 Conflict, which means
// that the requested failure can't be simulated right now.
type statusError struct {
	error
	status int
}

func reject(status int, format string, args ...any) error {
	return statusError{fmt.Errorf(format, args...), status}
}

func (s *Server) reply(w http.ResponseWriter, err error) {
	w.Header().Set("Content-Type", "application/json")
	out := json.NewEncoder(w)
	out.SetEscapeHTML(false) // keep "&" unescaped, because people copy the connection string from the response

	if err == nil {
		_ = out.Encode(s.state()) // this fails only if the client has disconnected
		return
	}

	failure := statusError{err, http.StatusConflict}
	errors.As(err, &failure)
	w.WriteHeader(failure.status)
	_ = out.Encode(map[string]string{"error": strings.ReplaceAll(err.Error(), "\n", "; ")})
}
