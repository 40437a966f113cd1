// Package page serves the web UI, which shows the status, streams, events, groups and listeners of a server. See
// docs/programs/web-ui.md.
//
// The files directory contains the HTML, CSS and JavaScript. The JavaScript calls the routes under /api/, each of which
// makes a bounded number of requests to the server with the credentials of its session. Live views poll once a second,
// so the handler keeps only the sessions and the result of its last ping between requests.
package page

import (
	"context"
	"embed"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/redact"
)

// Config describes the server that the web UI shows.
type Config struct {
	// Server is the server name shown in the header. It must not contain a password.
	Server string
	// Client returns a client without credentials of its own. It is called for every request, and the handler does not
	// close the client.
	Client func(ctx context.Context) (*eventstore.Client, error)
	// Admin returns a client for the HTTP API that uses only the given credentials. user is empty for anonymous
	// requests.
	Admin func(ctx context.Context, user, password string) (*admin.Admin, error)
	// AnyNode is like Admin but may connect to any node, so that the status view can list the nodes of a cluster that
	// has no leader. It may be nil.
	AnyNode func(ctx context.Context, user, password string) (*admin.Admin, error)
	// Hosts lists the host names that browsers may use through a proxy or without TLS, in addition to localhost and IP
	// addresses.
	Hosts []string
}

const (
	maxRequests    = 4                // how many requests may use the server at once; further requests wait
	maxAnonymous   = 2                // how many of the concurrent requests may be anonymous reads
	requestTimeout = 20 * time.Second // the timeout of a request, including its wait for a free slot
)

// MaxRequestBytes limits the body of a request, and the HTTP server should use it as the limit of the headers. It has
// room for two escaped names of 32 KiB.
const MaxRequestBytes = 256 << 10

// policy is our Content-Security-Policy. It lets the browser load only the web UI's own files, and forbids scripts to
// turn strings into HTML.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

//go:embed files
var files embed.FS

type handler struct {
	cfg       Config
	mux       *http.ServeMux
	sessions  sessions
	running   chan struct{} // a semaphore that limits concurrent requests to the server; never closed
	anonymous chan struct{} // a semaphore that limits concurrent anonymous reads; never closed
}

// New returns the handler of the web UI. It does not start any goroutines.
func New(cfg Config) http.Handler {
	h := &handler{cfg: cfg, mux: http.NewServeMux(), running: make(chan struct{}, maxRequests), anonymous: make(chan struct{}, maxAnonymous)}
	static, _ := fs.Sub(files, "files") // cannot fail, because the directory name is valid
	h.mux.Handle("GET /", http.FileServerFS(static))
	h.mux.Handle("GET /api/connection", newProber(cfg.Client))
	h.mux.HandleFunc("GET /api/session", h.session)
	h.mux.HandleFunc("POST /api/sign-out", h.signOut)

	for pattern, serve := range map[string]route{
		"POST /api/sign-in":    h.signIn,
		"GET /api/status":      h.status,
		"GET /api/streams":     streams,
		"GET /api/stream":      findStream,
		"GET /api/metadata":    metadata,
		"GET /api/time":        findTime,
		"GET /api/events":      events,
		"GET /api/event":       event,
		"GET /api/preview":     longPreview,
		"GET /api/download":    download,
		"GET /api/position":    position,
		"GET /api/correlation": correlation,
		"GET /api/groups":      h.withAdmin(groups),
		"GET /api/group":       h.withAdmin(group),
		"GET /api/listener":    h.listener,
		"GET /api/reasons":     h.withAdmin(reasons),
		"GET /api/parked":      parked,
		"GET /api/actions":     h.withAdmin(actions),
		"POST /api/replay":     h.withAdmin(replay),
		"POST /api/discard":    h.withAdmin(discard),
	} {
		h.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { h.call(w, r, serve) })
	}
	return h
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", policy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	header.Set("Cross-Origin-Opener-Policy", "same-origin")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cache-Control", "no-store")

	if err := h.checkHost(r); err != nil {
		http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		return
	}
	if strings.HasPrefix(r.URL.Path, "/api/") {
		if err := h.checkOrigin(r); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
	}

	r.Body = http.MaxBytesReader(w, r.Body, MaxRequestBytes)
	h.mux.ServeHTTP(w, r)
}

// route serves one path below /api/.
type route func(context.Context, *request) (any, error)

// request holds what an /api/ route needs to serve one HTTP request.
type request struct {
	*http.Request
	session
	form   url.Values  // the parameters from both the query string and the body
	header http.Header // the response headers
	client *eventstore.Client
}

// call serves an API request. It looks up the session, waits for a free slot, runs serve, and writes the result. A
// []byte result is sent as a download, and any other result as JSON.
func (h *handler) call(w http.ResponseWriter, r *http.Request, serve route) {
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()

	q := &request{Request: r, form: r.Form, header: w.Header()}
	var err error
	q.session, err = h.sessions.find(r)
	if err != nil {
		h.writeError(w, r, err)
		return
	}

	for _, slots := range h.slotsOf(q) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }() //nolint:gocritic // the reply is in memory until it is written
		case <-ctx.Done():
			http.Error(w, "the web UI is busy: retry in a moment", http.StatusServiceUnavailable)
			return
		}
	}

	q.client, err = h.cfg.Client(ctx)
	if err != nil {
		h.writeError(w, r, err)
		return
	}
	result, err := serve(ctx, q)
	if err != nil {
		h.writeError(w, r, err)
		return
	}

	if data, ok := result.([]byte); ok {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Disposition", "attachment")
		_, _ = w.Write(data)
		return
	}
	writeJSON(w, result)
}

func (h *handler) writeError(w http.ResponseWriter, r *http.Request, err error) {
	if errors.Is(err, eventstore.ErrNotAuthenticated) { // the password has changed, or the user is disabled
		h.sessions.remove(r)
	}
	writeJSON(w, newProblem(err))
}

// slotsOf returns the semaphores that a request must acquire. Anonymous reads have an extra, lower limit, so that they
// cannot keep other users from signing in and reading.
func (h *handler) slotsOf(q *request) []chan struct{} {
	if q.user == "" && q.URL.Path != "/api/sign-in" {
		return []chan struct{}{h.anonymous, h.running}
	}
	return []chan struct{}{h.running}
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // this fails only if the browser has disconnected
}

// problem is the JSON reply to a failed API request. We send it with status 200, because a missing stream or permission
// is a normal result here, and browsers would log an error status to the console.
type problem struct {
	Kind    string `json:"problem"`
	Message string `json:"message"`
	// IsSoftDeleted is set if a stream is missing because it was deleted.
	IsSoftDeleted bool `json:"isSoftDeleted,omitempty"`
}

func newProblem(err error) problem {
	kind := "failed"
	switch {
	case errors.Is(err, eventstore.ErrNotAuthenticated):
		kind = "login"
	case errors.Is(err, eventstore.ErrAccessDenied):
		kind = "denied"
	case errors.Is(err, eventstore.ErrStreamDeleted):
		kind = "deleted"
	case errors.Is(err, eventstore.ErrStreamNotFound), errors.Is(err, eventstore.ErrEventNotFound), errors.Is(err, admin.ErrNotFound):
		kind = "missing"
	}
	return problem{Kind: kind, Message: redact.Shorten(err.Error()), IsSoftDeleted: errors.Is(err, errSoftDeleted)}
}
