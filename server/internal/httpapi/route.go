package httpapi

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"mime"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/held"
	"github.com/goeventstore/eventstore/server/internal/projections"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// api routes HTTP requests and holds the state that all handlers share.
type api struct {
	node       *core.Node
	users      *users.Service
	groups     *groupservice.Service
	projector  *projections.Projector // nil if projections are disabled
	host       Host
	dialect    *core.Rules
	log        *slog.Logger
	server     *Server
	routes     []route
	identity   Identity
	started    time.Time
	atomPub    bool         // whether the stream routes are enabled
	null       any          // the value for unset JSON fields: they are omitted before 21.6, and null from then on
	eTagSeed   maphash.Seed // seeds the hash in ETags, from 20.6 on
	memory     *held.Memory
	buildSlots chan struct{} // a semaphore that limits how many pages are built at once
}

// route maps an HTTP method and a path pattern to a handler. If several routes match a request, the last wins. A route
// with a literal segment must therefore be listed after a route with a variable in the same position.
type route struct {
	method, path string
	serve        func(*call) response
	consumes     []string   // the media types allowed for the request body; nil allows any
	produces     []string   // the media types offered for the reply, default first; nil skips negotiation
	allow        permission // who may use the route from 20.6 on; nil allows everyone
	segments     []string   // the path, split at its slashes
}

// call is the argument of every handler: a request, plus the results of authenticating and routing it.
type call struct {
	*http.Request
	*api
	user      *access.User // nil for an anonymous user
	params    []string     // the values of the variables in the path
	media     string       // the media type negotiated for the reply
	bodyMedia string       // the media type of the request body

	control  *http.ResponseController
	received *held.Transfer // the memory reserved for the request body; nil if the body is small
}

// response describes the HTTP reply that a handler wants to send.
type response struct {
	status int
	// reason, if set, replaces the standard text after the status code, such as "Not Found". We use EventStoreDB's
	// wording, although clients should not depend on it.
	reason    string
	media     string   // the Content-Type; "" omits the header
	header    []string // alternating header names and values
	body      []byte
	afterSend func()                      // if set, runs after the reply has been sent
	stream    func(w http.ResponseWriter) // if set, writes the whole reply, and the other fields are ignored

	noChallenge  bool // omit the WWW-Authenticate header from a 401 reply
	reasonInBody bool // send the reason as the body when emulating 23.10 or later
}

// Media types that several resources use.
const (
	mediaJSON  = "application/json"
	mediaPlain = "text/plain"
)

var jsonOnly = []string{mediaJSON}

// anyMedia marks a route that requires a Content-Type header but accepts any media type in it.
var anyMedia = []string{"*/*"}

// These are EventStoreDB's reason phrases for unsupported media types, and its WWW-Authenticate header values.
const (
	reasonNoSuchFormat = "Requested URI is not available in requested format"
	reasonBadMediaType = "Invalid or missing Content-Type"
	basicChallenge     = `BasicCustom realm="ES"`
	newerChallenge     = `X-Basic realm="ESDB"` // sent for wrong credentials, from 20.6 on
)

const (
	maxSmallBody   = 64 << 10         // limits request bodies that contain settings or a user account
	maxCredentials = 8 << 10          // limits the combined length of login and password
	hijackTimeout  = 10 * time.Second // limits the time to write a reply to a hijacked connection
)

func newAPI(server *Server, cfg *Config) *api {
	a := &api{
		node:       cfg.Node,
		users:      cfg.Users,
		groups:     cfg.Groups,
		projector:  cfg.Projections,
		host:       cfg.Host,
		dialect:    cfg.Dialect,
		log:        cfg.Log,
		server:     server,
		identity:   newNodeIdentity(cfg),
		started:    time.Now(),
		eTagSeed:   maphash.MakeSeed(),
		memory:     cfg.Memory,
		buildSlots: make(chan struct{}, maxBuilding),
		atomPub:    cfg.AtomPub || cfg.Dialect.Generation < core.Generation20,
	}
	if a.since(core.Generation2110) {
		a.null = json.RawMessage("null")
	}

	a.routes = slices.Concat([]route{backupRoute()}, a.nodeRoutes(), a.userRoutes(), a.groupRoutes(), a.projectionRoutes(), a.scavengeRoutes(),
		a.electionRoutes())
	if a.atomPub {
		a.routes = append(a.routes, a.streamRoutes()...)
	}

	for i := range a.routes {
		a.routes[i].segments = strings.Split(a.routes[i].path, "/")
	}
	return a
}

// ServeHTTP implements http.Handler.
func (a *api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer := a.answer(w, r)
	if answer.stream != nil {
		answer.stream(w)
		return
	}

	a.send(w, r, &answer)
	if answer.afterSend != nil {
		_ = http.NewResponseController(w).Flush() // the client may have closed the connection
		answer.afterSend()
	}
}

// answer authenticates, routes and validates a request, then calls its handler. The checks run in EventStoreDB's order,
// so that a request with several problems gets the same status from both servers.
func (a *api) answer(w http.ResponseWriter, r *http.Request) response {
	u, rejection := a.authenticate(r)
	if rejection != nil {
		return *rejection
	}

	matches := a.match(r)
	if len(matches) == 0 {
		return response{status: http.StatusNotFound}
	}
	if r.Method == http.MethodOptions {
		return response{status: http.StatusOK}
	}

	var found *match
	for i := range matches {
		if matches[i].method == r.Method {
			found = &matches[i]
		}
	}
	if found == nil {
		return response{status: http.StatusMethodNotAllowed}
	}

	c := &call{Request: r, api: a, user: u, params: found.params, control: http.NewResponseController(w)}
	defer func() { c.received.End() }()

	if found.consumes != nil {
		c.bodyMedia, _, _ = mime.ParseMediaType(r.Header.Get("Content-Type"))
		matchesWildcard := c.bodyMedia != "" && slices.Equal(found.consumes, anyMedia)
		if !slices.Contains(found.consumes, c.bodyMedia) && !matchesWildcard {
			return response{status: http.StatusUnsupportedMediaType, reason: reasonBadMediaType}
		}
	}
	if found.produces != nil {
		c.media = negotiateMedia(r, found.produces)
		if c.media == "" {
			return response{status: http.StatusNotAcceptable, reason: reasonNoSuchFormat}
		}
	}

	// From 20.6 on, check permissions here. Older versions leave that to each handler, and 5.0 adds a role check.
	if found.allow != nil && a.since(core.Generation20) && !found.allow(c) {
		return permissionDenied
	}
	if a.dialect.Generation == core.Generation50 {
		if level := rolePermission(found.route); level != nil && !level(c) {
			return response{status: http.StatusUnauthorized}
		}
	}

	return found.serve(c)
}

// match is a route that fits a request's path, with the values that the path gives to the route's variables.
type match struct {
	*route
	params []string
}

func (a *api) match(r *http.Request) (found []match) {
	segments := strings.Split(r.URL.EscapedPath(), "/")
	for i, s := range segments {
		plain, err := url.PathUnescape(s)
		if err != nil {
			return nil
		}
		segments[i] = plain
	}

	for i := range a.routes {
		if vars, ok := a.routes[i].matches(segments); ok {
			found = append(found, match{&a.routes[i], vars})
		}
	}
	return found
}

func (r *route) matches(segments []string) (vars []string, ok bool) {
	if len(segments) != len(r.segments) {
		return nil, false
	}

	for i, want := range r.segments {
		switch {
		case !strings.HasPrefix(want, "{"):
			if segments[i] != want {
				return nil, false
			}
		case segments[i] == "":
			return nil, false
		default:
			vars = append(vars, dotnet.DecodeUTF8(segments[i]))
		}
	}
	return vars, true
}

// formats maps the values of the ?format= parameter to media types. The parameter overrides the Accept header.
var formats = map[string]string{"json": mediaJSON, "xml": "text/xml", "text": mediaPlain, "atom": "application/atom+xml"}

// negotiateMedia picks the media type of the reply from the types that a route offers. It returns "" if the client
// accepts none of them.
func negotiateMedia(r *http.Request, offered []string) string {
	if format := r.URL.Query().Get("format"); format != "" {
		if media := formats[strings.ToLower(format)]; slices.Contains(offered, media) {
			return media
		}
		return ""
	}

	accept := r.Header.Get("Accept")
	if accept == "" {
		return offered[0]
	}
	for _, wanted := range mediaByWeight(accept) {
		for _, media := range offered {
			kind, _, _ := strings.Cut(media, "/")
			if wanted == media || wanted == "*/*" || wanted == kind+"/*" {
				return media
			}
		}
	}
	return ""
}

// mediaByWeight returns the media types in an Accept header, most preferred first.
func mediaByWeight(accept string) []string {
	type weighted struct {
		media  string
		weight float64
	}

	var all []weighted
	for part := range strings.SplitSeq(accept, ",") {
		if strings.HasPrefix(part, " ") {
			continue // EventStoreDB ignores a media type that follows a space, so we do too
		}
		media, parameters, _ := mime.ParseMediaType(part)
		weight := 1.0
		if q, err := strconv.ParseFloat(parameters["q"], 64); err == nil {
			weight = q
		}
		all = append(all, weighted{media, weight})
	}

	slices.SortStableFunc(all, func(a, b weighted) int { return cmp.Compare(b.weight, a.weight) })
	media := make([]string, len(all))
	for i := range all {
		media[i] = all[i].media
	}
	return media
}

// authenticate identifies the user from a request's Basic credentials, and ignores other authentication schemes. An
// anonymous request has a nil user. Wrong credentials are rejected even if the resource is public.
func (a *api) authenticate(r *http.Request) (*access.User, *response) {
	login, password, ok := r.BasicAuth()
	if !ok {
		return a.users.Anonymous(), nil
	}
	if len(login)+len(password) > maxCredentials {
		return nil, a.wrongCredentials()
	}

	u, err := a.users.SignIn(dotnet.DecodeUTF8(login), dotnet.DecodeUTF8(password))
	switch {
	case err == nil:
		return u, nil
	case errors.Is(err, users.ErrUnauthorized):
		return nil, a.wrongCredentials()
	case errors.Is(err, users.ErrOtherLogin):
		return nil, &response{status: http.StatusInternalServerError}
	}

	a.log.LogAttrs(r.Context(), slog.LevelError, "cannot read user account", slog.Any("err", err))
	return nil, &response{status: http.StatusServiceUnavailable}
}

func (a *api) wrongCredentials() *response {
	rejection := &response{status: http.StatusUnauthorized}
	if a.since(core.Generation20) {
		rejection.header = []string{"Www-Authenticate", newerChallenge}
	}
	return rejection
}

// url turns a path into an absolute URL, using the host name that the client connected to.
func (c *call) url(path string) string { return c.server.scheme + c.Host + path }

// json returns a response with v as its JSON body. header lists alternating names and values.
func (c *call) json(status int, v any, header ...string) response {
	return response{status: status, media: mediaJSON, header: header, body: dotnet.EncodeIndented(v)}
}

// send writes a handler's response to the client.
func (a *api) send(w http.ResponseWriter, r *http.Request, answer *response) {
	header := w.Header()
	for i := 0; i+1 < len(answer.header); i += 2 {
		header.Set(answer.header[i], singleLine(answer.header[i+1]))
	}
	if answer.status == http.StatusUnauthorized && !answer.noChallenge && header.Get("Www-Authenticate") == "" {
		header.Set("Www-Authenticate", basicChallenge)
	}

	header["Content-Type"] = nil // keeps net/http from guessing a content type
	switch {
	case answer.reasonInBody && a.since(core.Generation2310):
		header.Set("Content-Type", mediaPlain)
		answer.body = []byte(answer.reason)
		answer.reason = ""
	case answer.media != "":
		header.Set("Content-Type", answer.media+"; charset=utf-8")
	}

	if answer.reason != "" && answer.reason != http.StatusText(answer.status) {
		if hijacker, ok := w.(http.Hijacker); ok {
			dropBody(w, r)
			a.sendRaw(hijacker, answer, header)
			return
		}
		if answer.isErrorWithoutText() { // HTTP/2 has no status line, so send the reason as the body
			header.Set("Content-Type", mediaPlain+"; charset=utf-8")
			answer.body = []byte(answer.reason)
		}
	}

	if !a.writeBody(w, answer.status, answer.body) {
		clear(header)
		a.send(w, r, &response{status: http.StatusServiceUnavailable, reason: reasonNoMemory})
	}
}

// isErrorWithoutText reports whether the response is an error whose body does not explain the cause.
func (r *response) isErrorWithoutText() bool {
	hasText := len(r.body) > 0 && !bytes.Equal(r.body, noEvent)
	return r.status >= http.StatusBadRequest && !hasText
}

// sendRaw sends a reply with a custom reason phrase. net/http cannot do that, so sendRaw hijacks the connection, writes
// the reply itself and closes the connection.
func (a *api) sendRaw(hijacker http.Hijacker, answer *response, header http.Header) {
	a.server.running.Add(1)
	defer a.server.running.Done()

	conn, _, err := hijacker.Hijack()
	if err != nil {
		return
	}
	defer conn.Close() //nolint:errcheck // there is nobody to report the error to
	if conn.SetDeadline(time.Now().Add(hijackTimeout)) != nil {
		return
	}
	writeRaw(conn, answer, header)
}

func writeRaw(conn net.Conn, answer *response, header http.Header) {
	w := bufio.NewWriter(conn)
	_, _ = fmt.Fprintf(w, "HTTP/1.1 %d %s\r\nDate: %s\r\nConnection: close\r\n", answer.status, singleLine(answer.reason),
		time.Now().UTC().Format(http.TimeFormat))
	if answer.status != http.StatusNoContent {
		_, _ = fmt.Fprintf(w, "Content-Length: %d\r\n", len(answer.body))
	}

	for name, values := range header {
		for _, value := range values {
			_, _ = fmt.Fprintf(w, "%s: %s\r\n", name, value)
		}
	}

	_, _ = w.WriteString("\r\n")
	_, _ = w.Write(answer.body)
	_ = w.Flush()
}

// singleLine replaces control characters with spaces, so that client input cannot inject lines into a response header.
func singleLine(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7F {
			return ' '
		}
		return r
	}, text)
}
