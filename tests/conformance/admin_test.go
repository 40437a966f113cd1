package conformance_test

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// realHTTP is the variable with the HTTP address of the real server, such as http://127.0.0.1:2113.
const realHTTP = testenv.HTTP

// httpServer returns the URL of the HTTP server to test. This is the real server that the environment names, or an
// embedded one. From 20.10 on it is always an embedded one, because the tests cannot use the TLS of a real one.
func httpServer(t *testing.T) (url string, isReal bool) {
	t.Helper()
	skipInDialect(t)
	if url := realHTTP.Get(); url != "" && dialectOf(t) == suiteDialect && !since(t, "20.10") {
		t.Cleanup(func() { recordResult(t) })
		return strings.TrimSuffix(url, "/"), true
	}
	s, err := server.Start(server.Config{Dialect: testDialect(t), EnableAtomPubOverHTTP: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s.HTTPURL(), false
}

func adminOf(t *testing.T, url, user, password string, opts ...eventstore.Option) *admin.Admin {
	t.Helper()
	a, err := admin.New(url, append(opts, eventstore.WithCredentials(user, password))...)
	require.NoError(t, err)
	return a
}

// newUser creates a user, and deletes it after the test.
func newUser(t *testing.T, a *admin.Admin, u admin.NewUser) {
	t.Helper()
	require.NoError(t, a.CreateUser(testContext(t), u))
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), testTimeout)
		defer cancel()
		require.NoError(t, a.DeleteUser(ctx, u.Login))
	})
}

// waitUntil waits until holds returns true. A real server remembers for a second which users have logged in, and with
// which password.
func waitUntil(t *testing.T, what string, holds func(ctx context.Context) bool) {
	t.Helper()
	require.True(t, holdsWithin(t, testTimeout, holds), what)
}

func holdsWithin(t *testing.T, limit time.Duration, holds func(ctx context.Context) bool) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	for !holds(ctx) {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(50 * time.Millisecond):
		}
	}
	return true
}

// passwords finds out whether a server ignores changes of passwords. An admin client that changes no password cannot
// see this.
type passwords struct {
	admin *admin.Admin
	url   string
	real  bool
}

// waitUntil waits until a real server has noticed a change of a password. The server reads
// $users-password-notifications every second. Up to 4.1.2 it stops reading this stream for ever if one read happens
// before the node leads, or waits for 10 s. Then it accepts the old password of users who have logged in until it is
// restarted. Later versions try again after 20 s. The test does not test a 3.9 server in this state any further.
func (p *passwords) waitUntil(t *testing.T, what string, holds func(ctx context.Context) bool) {
	t.Helper()
	if holdsWithin(t, testTimeout, holds) {
		return
	}
	info, err := p.admin.Info(testContext(t))
	require.NoError(t, err)
	if p.real && strings.HasPrefix(info.Version, "3.9.") && p.acceptsNewPassword(t, false) && !p.acceptsNewPassword(t, true) {
		skipUntested(t, "this server no longer notices changes of passwords, a bug of versions up to 4.1.2; restart the server")
	}
	t.Fatal(what)
}

// acceptsNewPassword reports whether the server accepts the new password of a new user. If seen is true, the user has
// logged in with the old password before.
func (p *passwords) acceptsNewPassword(t *testing.T, seen bool) bool {
	t.Helper()
	login := "conformance-" + uuid.NewString()
	newUser(t, p.admin, admin.NewUser{Login: login, Password: "old"})
	if seen {
		_, err := adminOf(t, p.url, login, "old").CurrentUser(testContext(t))
		require.NoError(t, err)
	}
	require.NoError(t, p.admin.ResetPassword(testContext(t), login, "new"))
	changed := adminOf(t, p.url, login, "new")
	return holdsWithin(t, 5*time.Second, func(ctx context.Context) bool { _, err := changed.CurrentUser(ctx); return err == nil })
}

func TestAdminUsers(t *testing.T) {
	url, isReal := httpServer(t)
	ctx := testContext(t)
	a := adminOf(t, url, "admin", "changeit")
	known := passwords{admin: a, url: url, real: isReal}
	login := "conformance-" + uuid.NewString()
	newUser(t, a, admin.NewUser{Login: login, FullName: "A B", Groups: []string{"g", "h"}, Password: "pw"})
	require.NoError(t, a.CreateUser(ctx, admin.NewUser{Login: login, Password: "pw"}))
	require.ErrorIs(t, a.CreateUser(ctx, admin.NewUser{Login: login, Password: "other"}), admin.ErrConflict)
	u, err := a.User(ctx, login)
	require.NoError(t, err)
	require.Equal(t, admin.User{Login: login, FullName: "A B", Groups: []string{"g", "h"}}, u)
	all, err := a.Users(ctx)
	require.NoError(t, err)
	require.Contains(t, all, u)

	own := adminOf(t, url, login, "pw")
	self, err := own.CurrentUser(ctx)
	require.NoError(t, err)
	require.Equal(t, login, self.Login)
	require.NoError(t, a.UpdateUser(ctx, login, "C", nil))
	reader := own
	if httpFrom20(t, a) || httpHasLevels(t, a) {
		_, err = own.User(ctx, login)
		require.ErrorIs(t, err, eventstore.ErrAccessDenied)
		reader = a
	}
	u, err = reader.User(ctx, login)
	require.NoError(t, err)
	require.Equal(t, admin.User{Login: login, FullName: "C", Groups: []string{}}, u)

	require.ErrorIs(t, own.UpdateUser(ctx, login, "D", nil), eventstore.ErrAccessDenied)
	require.ErrorIs(t, own.ResetPassword(ctx, login, "x"), eventstore.ErrAccessDenied)
	require.ErrorIs(t, own.DeleteUser(ctx, login), eventstore.ErrAccessDenied)
	require.ErrorIs(t, own.ChangePassword(ctx, login, "wrong", "x"), eventstore.ErrAccessDenied)
	require.NoError(t, own.ChangePassword(ctx, login, "pw", "pw2"))
	changed := adminOf(t, url, login, "pw2")
	known.waitUntil(t, "the server must accept the new password", func(ctx context.Context) bool { _, err := changed.CurrentUser(ctx); return err == nil })
	_, err = own.CurrentUser(ctx)
	require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	require.NoError(t, a.ResetPassword(ctx, login, "pw3"))
	reset := adminOf(t, url, login, "pw3")
	known.waitUntil(t, "the server must accept the password after a reset", func(ctx context.Context) bool { _, err := reset.CurrentUser(ctx); return err == nil })

	require.NoError(t, a.DisableUser(ctx, login))
	require.NoError(t, a.DisableUser(ctx, login))
	u, err = a.User(ctx, login)
	require.NoError(t, err)
	require.True(t, u.Disabled)
	known.waitUntil(t, "the server must refuse a disabled user", func(ctx context.Context) bool { _, err := reset.CurrentUser(ctx); return err != nil })
	require.NoError(t, a.EnableUser(ctx, login))
	waitUntil(t, "the server must accept an enabled user", func(ctx context.Context) bool { _, err := reset.CurrentUser(ctx); return err == nil })
}

func TestAdminUnknownUsers(t *testing.T) {
	url, _ := httpServer(t)
	ctx := testContext(t)
	a := adminOf(t, url, "admin", "changeit")
	login := "conformance-" + uuid.NewString()
	_, err := a.User(ctx, login)
	require.ErrorIs(t, err, admin.ErrNotFound)
	require.ErrorIs(t, a.UpdateUser(ctx, login, "", nil), admin.ErrNotFound)
	require.ErrorIs(t, a.EnableUser(ctx, login), admin.ErrNotFound)
	require.ErrorIs(t, a.DisableUser(ctx, login), admin.ErrNotFound)
	require.ErrorIs(t, a.ResetPassword(ctx, login, "x"), admin.ErrNotFound)
	unchanged := admin.ErrNotFound
	if httpFrom20(t, a) {
		unchanged = eventstore.ErrAccessDenied // also to an administrator
	}
	require.ErrorIs(t, a.ChangePassword(ctx, login, "x", "y"), unchanged)
	require.ErrorIs(t, a.DeleteUser(ctx, login), admin.ErrNotFound)

	anonymous := adminOf(t, url, "", "")
	require.ErrorIs(t, anonymous.CreateUser(ctx, admin.NewUser{Login: login, Password: "x"}), eventstore.ErrAccessDenied)
	require.ErrorIs(t, anonymous.DeleteUser(ctx, "ops"), eventstore.ErrAccessDenied)
	_, err = anonymous.CurrentUser(ctx)
	require.ErrorIs(t, err, eventstore.ErrAccessDenied)
	stranger := adminOf(t, url, login, "x")
	_, err = stranger.CurrentUser(ctx)
	require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	// Wrong credentials are refused even for resources that are open to everybody.
	require.ErrorIs(t, stranger.Ping(ctx), eventstore.ErrNotAuthenticated)
	ops := adminOf(t, url, "ops", "changeit")
	require.ErrorIs(t, ops.CreateUser(ctx, admin.NewUser{Login: login, Password: "x"}), eventstore.ErrAccessDenied)
}

func TestAdminNode(t *testing.T) {
	url, _ := httpServer(t)
	ctx := testContext(t)
	a := adminOf(t, url, "", "")
	require.NoError(t, a.Ping(ctx))
	info, err := a.Info(ctx)
	require.NoError(t, err)
	require.NotEmpty(t, info.Version)
	require.Contains(t, []string{"master", "leader"}, info.State)
	stats, err := adminOf(t, url, "admin", "changeit").Stats(ctx)
	require.NoError(t, err)
	id, ok := stats.Number("proc", "id")
	require.True(t, ok)
	require.Positive(t, id)
	require.ErrorIs(t, a.Scavenge(ctx), eventstore.ErrAccessDenied)
	require.ErrorIs(t, a.Shutdown(ctx), eventstore.ErrAccessDenied)
	require.ErrorIs(t, adminOf(t, url, "admin", "wrong").Shutdown(ctx), eventstore.ErrNotAuthenticated)
}

// A real single node does not reply to a request for gossip unless it is configured to gossip.
func TestAdminGossip(t *testing.T) {
	url, isReal := httpServer(t)
	gossip, err := adminOf(t, url, "", "").Gossip(testContext(t))
	if isReal && errors.Is(err, eventstore.ErrTimeout) {
		skipUntested(t, "the server is a single node that is not configured to gossip")
	}
	require.NoError(t, err)
	// Other members of a real cluster may be down.
	require.True(t, slices.ContainsFunc(gossip.Members, func(m admin.Member) bool { return m.Alive && m.ExternalTCPPort > 0 }))
}

// rawHTTPReply has the parts of an HTTP reply that the tests compare.
type rawHTTPReply struct {
	status, media, location string
}

func sendHTTP(t *testing.T, url, method, path, body string, header ...string) rawHTTPReply {
	t.Helper()
	r, err := http.NewRequestWithContext(testContext(t), method, url+path, strings.NewReader(body))
	require.NoError(t, err)
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	transport := &http.Transport{DisableKeepAlives: true}
	a, err := transport.RoundTrip(r)
	require.NoError(t, err)
	require.NoError(t, a.Body.Close())
	return rawHTTPReply{a.Status, a.Header.Get("Content-Type"), strings.TrimPrefix(a.Header.Get("Location"), url)}
}

// The server must refuse bad requests in the same way and in the same order as a real one.
func TestHTTPRefusals(t *testing.T) {
	url, _ := httpServer(t)
	stream := "/streams/" + newStream("http")
	const (
		json, batch = "application/json", "application/vnd.eventstore.events+json"
		plain       = "text/plain; charset=utf-8"
		badType     = "415 Invalid or missing Content-Type"
		badFormat   = "406 Requested URI is not available in requested format"
	)
	id := uuid.NewString()
	users := "/users"
	if httpBefore40(t, adminOf(t, url, "", "")) {
		users = "/users/"
	}
	levels := httpHasLevels(t, adminOf(t, url, "", ""))
	for _, c := range []struct {
		method, path, body string
		header             []string
		want               rawHTTPReply
	}{
		{"GET", "/nothing", "", nil, rawHTTPReply{"404 Not Found", "", ""}},
		{"OPTIONS", "/nothing", "", nil, rawHTTPReply{"404 Not Found", "", ""}},
		{"OPTIONS", users, "", nil, rawHTTPReply{"200 OK", "", ""}},
		{"PATCH", users, "", nil, rawHTTPReply{"405 Method Not Allowed", "", ""}},
		{"GET", "/users/a/b", "", nil, rawHTTPReply{"404 Not Found", "", ""}},
		{"GET", "/ping/", "", nil, rawHTTPReply{"404 Not Found", "", ""}},
		{"GET", users, "", []string{"Accept", "text/html"}, rawHTTPReply{badFormat, "", ""}},
		{"GET", "/info", "", []string{"Accept", "text/html, */*"}, rawHTTPReply{badFormat, "", ""}},
		{"GET", "/info", "", []string{"Accept", "text/html,application/json"}, rawHTTPReply{"200 OK", json + "; charset=utf-8", ""}},
		{"GET", "/info?format=json", "", []string{"Accept", "text/html"}, rawHTTPReply{"200 OK", json + "; charset=utf-8", ""}},
		{"GET", "/info", "", []string{"Authorization", "Bearer x"}, rawHTTPReply{"200 OK", json + "; charset=utf-8", ""}},
		{"POST", "/users/", "{}", []string{"Content-Type", "text/html"}, rawHTTPReply{badType, "", ""}},
		{"POST", "/users/", "{}", nil, rawHTTPReply{badType, "", ""}},
		{"POST", "/users/", "{nonsense", []string{"Content-Type", json}, rawHTTPReply{"500 Internal Server Error", "", ""}},
		{"GET", "/stats/proc/mem", "", nil, rawHTTPReply{"404 Not Found", plain, ""}},
		{"POST", stream, "[]", []string{"Content-Type", batch}, rawHTTPReply{"400 Write request body invalid.", "", ""}},
		{"POST", stream, "{}", []string{"Content-Type", batch}, rawHTTPReply{"400 Write request body invalid.", "", ""}},
		{"POST", stream, "nonsense", []string{"Content-Type", batch}, rawHTTPReply{"400 Write request body invalid.", "", ""}},
		{"POST", stream, `[{"eventType":"t","data":{}}]`, []string{"Content-Type", batch}, rawHTTPReply{"400 Empty eventId provided.", "", ""}},
		{"POST", stream, `[{"eventId":"` + id + `","data":{}}]`, []string{"Content-Type", batch}, rawHTTPReply{"400 Empty eventType provided.", "", ""}},
		{"POST", stream, `[{"eventId":"zz","eventType":"t","data":{}}]`, []string{"Content-Type", batch}, rawHTTPReply{"400 Write request body invalid.", "", ""}},
		{"POST", stream, "x", []string{"Content-Type", "text/plain", "ES-EventType", "t", "ES-EventId", id}, rawHTTPReply{badType, "", ""}},
		{"POST", stream, "x", []string{"Content-Type", json, "ES-EventType", "t", "ES-EventId", "zz"}, rawHTTPReply{"400 ES-EventId header in wrong format.", "", ""}},
		{"POST", stream, "x", []string{"Content-Type", json, "ES-EventType", "t", "ES-EventId", id, "ES-ExpectedVersion", "-5"}, rawHTTPReply{"400 ES-ExpectedVersion header in wrong format.", "", ""}},
		{"POST", stream, "x", []string{"Content-Type", json, "ES-EventType", "t", "ES-EventId", id, "ES-ExpectedVersion", "-3"}, rawHTTPReply{"500 Internal Server Error", "", ""}},
		{"POST", stream + "/incoming/zz", "{}", []string{"Content-Type", json, "ES-EventType", "t"}, rawHTTPReply{"400 Invalid request. Unable to parse guid", "", ""}},
		{"POST", stream + "/incoming/" + id, "{}", []string{"Content-Type", json}, rawHTTPReply{"400 Empty eventType provided.", "", ""}},
		{"POST", stream + "/metadata", "{}", []string{"Content-Type", json}, rawHTTPReply{"400 Empty eventId provided.", "", ""}},
		{"POST", stream + "/metadata", "{}", []string{"Content-Type", json, "ES-EventId", id, "ES-EventType", "x"}, rawHTTPReply{"400 Bad Request. You should not include an event type for metadata.", "", ""}},
		{"GET", stream + "/0/forward/5000", "", []string{"Accept", json}, rawHTTPReply{"500 Read size too big, should be less than 4096 items", plain, ""}},
		{"GET", stream + "/abc", "", []string{"Accept", json}, rawHTTPReply{"400 'abc' is not valid event number", "", ""}},
		{"GET", stream + "/head/backward/99999999999", "", []string{"Accept", json}, rawHTTPReply{"400 '99999999999' is not valid count. Should be positive integer", "", ""}},
		{"DELETE", stream, "", []string{"ES-HardDelete", "maybe"}, rawHTTPReply{"400 ES-HardDelete header in wrong format.", "", ""}},
		{"GET", "/streams/$users", "", []string{"Accept", json}, rawHTTPReply{"401 Unauthorized", plain, ""}},
		{"DELETE", "/streams/$users", "", nil, rawHTTPReply{"401 Unauthorized", plain, ""}},
		{"POST", stream + "/incoming/" + id, `{"a":1}`, []string{"Content-Type", json, "ES-EventType", "t"}, rawHTTPReply{"201 Created", plain, stream + "/0"}},
		{"GET", stream + "/0", "", []string{"Accept", json}, rawHTTPReply{"200 OK", json + "; charset=utf-8", ""}},
	} {
		switch {
		case levels && c.path == "/streams/$users": // a user whom only the access list refuses
			c.header = append(loginHeader("ops"), c.header...)
		case levels:
			c.header = append(loginHeader("admin"), c.header...)
		}
		require.Equal(t, c.want, sendHTTP(t, url, c.method, c.path, c.body, c.header...), "%s %s %s %v", c.method, c.path, c.body, c.header)
	}
}

// loginHeader returns the header of a request of admin or ops.
func loginHeader(login string) []string {
	return []string{"Authorization", "Basic " + base64.StdEncoding.EncodeToString([]byte(login+":changeit"))}
}

// From 5.0.2 to 5.0.12 most routes need a role, whatever the access lists say.
func TestHTTPLevels(t *testing.T) {
	url, _ := httpServer(t)
	a := adminOf(t, url, "admin", "changeit")
	if httpFrom20(t, a) {
		skipUntested(t, "servers from 20.6 on have a policy instead of levels")
	}
	levels := httpHasLevels(t, a)
	name := newStream("http")
	stream, json := "/streams/"+name, []string{"Accept", "application/json"}
	for _, c := range []struct {
		path, status string
		level        bool
	}{
		{stream, "404 Not Found", true},
		{stream + "/0", "404 Not Found", true},
		{stream + "/0/backward/1", "404 Not Found", true},
		{stream + "/0/forward/1", "404 Not Found", false},
		{stream + "/metadata/0/backward/1", "404 Not Found", true},
		{"/subscriptions", "200 OK", true},
		{"/ping", "200 OK", false},
		{"/info", "200 OK", false},
	} {
		require.Equal(t, c.status, sendHTTP(t, url, http.MethodGet, c.path, "", append(loginHeader("ops"), json...)...).status, c.path)
		anonymous := sendHTTP(t, url, http.MethodGet, c.path, "", json...)
		if levels && c.level {
			require.Equal(t, rawHTTPReply{status: "401 Unauthorized"}, anonymous, c.path)
		} else {
			require.Equal(t, c.status, anonymous.status, c.path)
		}
	}
	want := "201 Created"
	if levels {
		want = "401 Unauthorized"
	}
	header := []string{"Content-Type", "application/json", "ES-EventType", "t", "ES-EventId", uuid.NewString()}
	require.Equal(t, want, sendHTTP(t, url, http.MethodPost, stream, "{}", header...).status)
}

// The data of an event in a batch can be any JSON value. The test checks how the server stores and returns it.
func TestHTTPEvents(t *testing.T) {
	url, _ := httpServer(t)
	before40 := httpBefore40(t, adminOf(t, url, "", ""))
	levels := httpHasLevels(t, adminOf(t, url, "", ""))
	header := []string{"Content-Type", "application/vnd.eventstore.events+json"}
	if levels {
		header = append(header, loginHeader("ops")...)
	}
	stream := "/streams/" + newStream("http")
	get := func(number int, media string) string {
		r, err := http.NewRequestWithContext(testContext(t), http.MethodGet, url+stream+"/"+strconv.Itoa(number), nil)
		require.NoError(t, err)
		r.Header.Set("Accept", media)
		if levels {
			r.SetBasicAuth("ops", "changeit")
		}
		transport := &http.Transport{DisableKeepAlives: true}
		a, err := transport.RoundTrip(r)
		require.NoError(t, err)
		defer a.Body.Close() //nolint:errcheck // the body was read
		require.Equal(t, media+"; charset=utf-8", a.Header.Get("Content-Type"))
		b, err := io.ReadAll(a.Body)
		require.NoError(t, err)
		return string(b)
	}
	for i, c := range []struct{ data, want, older string }{
		{`5`, `""`, ""},
		{`true`, `""`, ""},
		{`null`, `""`, ""},
		{`"x"`, `"x"`, ""},
		{`"{\"a\":1}"`, "{\n  \"a\": 1\n}", `"{\"a\":1}"`},
		{`[1,true,null]`, "[\n  1,\n  true,\n  null\n]", `""`},
		{`{"a":{},"b":[]}`, "{\n  \"a\": {},\n  \"b\": []\n}", ""},
	} {
		body := `[{"eventId":"` + uuid.NewString() + `","eventType":"t","data":` + c.data + `}]`
		want := rawHTTPReply{"201 Created", "text/plain; charset=utf-8", stream + "/" + strconv.Itoa(i)}
		require.Equal(t, want, sendHTTP(t, url, http.MethodPost, stream, body, header...), c.data)
		if before40 && c.older != "" {
			c.want = c.older
		}
		require.Equal(t, c.want, get(i, "application/json"), c.data)
	}
	require.Contains(t, get(6, "application/vnd.eventstore.event+json"), "\"data\": {\n    \"a\": {},\n    \"b\": []\n  },\n  \"metadata\": \"\"\n}")
	require.NotContains(t, get(3, "application/vnd.eventstore.atom+json"), "\"content\": {")
}
