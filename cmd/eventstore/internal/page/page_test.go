package page

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// visitor sends the requests of a browser to the page of its own server.
type visitor struct {
	t       *testing.T
	handler http.Handler
	server  *server.Server
	client  *eventstore.Client // of an administrator
	admin   *admin.Admin
	key     string
	cookie  *http.Cookie
}

func newVisitor(t *testing.T, cfg server.Config, grpc bool) *visitor {
	t.Helper()
	srv, err := server.Start(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	connect := func(target string) *eventstore.Client {
		c, err := eventstore.Connect(t.Context(), target)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close()) })
		return c
	}
	target := srv.URL()
	if grpc {
		target = strings.Replace(srv.HTTPURL(), "http", "kurrentdb", 1) + "?tls=false"
	}
	anonymous := connect(target)
	adminAs := func(_ context.Context, user, password string) (*admin.Admin, error) {
		return admin.New(srv.HTTPURL(), eventstore.WithCredentials(user, password))
	}
	writer := srv.AdminURL()
	if grpc { // the newest servers have no TCP
		writer = strings.Replace(target, "://", "://admin:changeit@", 1)
	}
	v := &visitor{t: t, server: srv, client: connect(writer), key: noKey}
	v.admin, err = adminAs(t.Context(), "admin", "changeit")
	require.NoError(t, err)
	v.handler = New(Config{
		Hosts: []string{"", "events.example"}, Admin: adminAs,
		Client: func(context.Context) (*eventstore.Client, error) { return anonymous, nil },
	})
	return v
}

// overBoth runs a test over TCP and over gRPC, with a visitor who is an administrator.
func overBoth(t *testing.T, test func(*testing.T, *visitor)) {
	t.Helper()
	for _, protocol := range []string{"TCP", "gRPC"} {
		t.Run(protocol, func(t *testing.T) {
			v := newVisitor(t, server.Config{}, protocol == "gRPC")
			require.Empty(t, v.signIn("admin", "changeit").Problem)
			test(t, v)
		})
	}
}

// reply has the fields of all replies.
type reply struct {
	eventList
	Problem, Message, Key, User, Position, Parked string
	Streams                                       []eventRef
	Groups                                        []shownGroup
	Complete                                      bool
}

// send sends a request such as "GET events", with names and values of parameters.
func (v *visitor) send(route string, params ...string) *httptest.ResponseRecorder {
	form := url.Values{}
	for i := 0; i < len(params); i += 2 {
		form.Set(params[i], params[i+1])
	}
	method, path, _ := strings.Cut(route, " ")
	query, body := "?"+form.Encode(), io.Reader(nil)
	if method == http.MethodPost {
		query, body = "", strings.NewReader(form.Encode())
	}
	r := httptest.NewRequestWithContext(v.t.Context(), method, "http://localhost:2180/api/"+path+query, body)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set(keyHeader, v.key)
	if v.cookie != nil {
		r.AddCookie(v.cookie)
	}
	w := httptest.NewRecorder()
	v.handler.ServeHTTP(w, r)
	if cookie, err := http.ParseSetCookie(w.Header().Get("Set-Cookie")); err == nil {
		v.cookie = cookie
	}
	return w
}

func (v *visitor) call(route string, params ...string) (r reply) {
	v.t.Helper()
	w := v.send(route, params...)
	require.NoError(v.t, json.Unmarshal(w.Body.Bytes(), &r), "%.200s", w.Body)
	return r
}

func (v *visitor) signIn(user, password string) reply {
	v.t.Helper()
	v.key = noKey
	r := v.call("POST sign-in", "user", user, "password", password)
	if r.Problem == "" {
		v.key = r.Key
	}
	return r
}

func (v *visitor) write(stream string, events ...eventstore.EventData) {
	v.t.Helper()
	_, err := v.client.Append(v.t.Context(), stream, eventstore.Any, events)
	require.NoError(v.t, err)
}

func TestOtherSitesAreRejected(t *testing.T) {
	v := newVisitor(t, server.Config{}, false)
	const key = keyHeader + ": " + noKey
	for _, c := range []struct {
		request string
		headers []string
		want    int
	}{
		{"GET http://localhost:1/", []string{"Sec-Fetch-Site: cross-site"}, 200}, // a shared link
		{"GET http://[::1]:1/app.js", nil, 200},
		{"GET http://Events.Example/", nil, 200},
		{"GET https://other.example/", nil, 200},
		{"GET http://other.example/", nil, 421},
		{"GET http://localhost.other.example:1/api/session", []string{key, "Sec-Fetch-Site: same-origin"}, 421},
		{"GET http://localhost:1/api/session", []string{key, "Sec-Fetch-Site: same-origin"}, 200},
		{"GET http://localhost:1/api/session", []string{key, "Origin: http://localhost:1"}, 200},
		{"GET http://localhost:1/api/session", []string{"Sec-Fetch-Site: same-origin"}, 403},
		{"GET http://localhost:1/api/session", []string{key, "Sec-Fetch-Site: same-site"}, 403},
		{"GET http://localhost:1/%61pi/session", nil, 403},
		{"POST http://localhost:1/api/replay", []string{key, "Sec-Fetch-Site: cross-site"}, 403},
		{"POST http://localhost:1/api/replay", []string{key, "Origin: http://localhost:2"}, 403},
		{"POST http://localhost:1/api/sign-out", []string{key, "Origin: null"}, 403},
		{"OPTIONS http://localhost:1/api/replay", []string{"Origin: http://other.example"}, 403},
		{"GET http://localhost:1/api/replay", []string{key}, 404},
	} {
		method, address, _ := strings.Cut(c.request, " ")
		r, w := httptest.NewRequestWithContext(t.Context(), method, address, nil), httptest.NewRecorder()
		for _, header := range c.headers {
			name, value, _ := strings.Cut(header, ": ")
			r.Header.Set(name, value)
		}
		v.handler.ServeHTTP(w, r)
		require.Equal(t, c.want, w.Code, c)
		require.Contains(t, w.Header().Get("Content-Security-Policy"), "frame-ancestors 'none'")
		require.Empty(t, w.Header().Get("Access-Control-Allow-Origin"))
	}
	require.Equal(t, http.StatusBadRequest, v.send("POST sign-in", "user", strings.Repeat("x", MaxRequestBytes)).Code)
}

// Each request uses only the credentials of its session.
func TestEachRequestHasThePermissionsOfItsUser(t *testing.T) {
	overBoth(t, func(t *testing.T, v *visitor) {
		v.write("secret", eventstore.JSONEvent("t", 1))
		v.write("open", eventstore.JSONEvent("t", 1))
		_, err := v.client.SetRawMetadata(t.Context(), "secret", eventstore.Any, []byte(`{"$acl":{"$r":"$admins","$mr":"$admins"}}`))
		require.NoError(t, err)
		require.NoError(t, v.admin.CreateUser(t.Context(), admin.NewUser{Login: "guest", FullName: "Guest", Password: "welcome"}))
		guest, nobody := &visitor{t: t, handler: v.handler, key: noKey}, &visitor{t: t, handler: v.handler, key: noKey}
		require.Equal(t, "login", guest.signIn("guest", "wrong").Problem)
		require.Empty(t, guest.signIn("guest", "welcome").Problem)
		for _, other := range []*visitor{guest, nobody} {
			require.Len(t, v.call("GET events", "stream", "secret").Events, 1)
			require.Len(t, other.call("GET events", "stream", "open").Events, 1)
			for _, route := range []string{"streams", "events", "event", "preview", "download", "position", "correlation", "stream", "time", "metadata", "parked"} {
				r := other.call("GET "+route, "stream", "secret", "name", "secret", "at", "0", "id", "x", "time", "2026-01-01T00:00:00Z")
				require.Equal(t, "denied", r.Problem, route)
			}
		}
		require.NoError(t, v.admin.ResetPassword(t.Context(), "guest", "another"))
		require.Eventually(t, func() bool { return guest.call("GET events", "stream", "open").Problem == "login" }, time.Minute, time.Millisecond)
		require.Equal(t, "login", guest.call("GET session").Problem)
	})
}

func TestWithoutPermissionsNobodySignsIn(t *testing.T) {
	v := newVisitor(t, server.Config{NoAuth: true}, true)
	v.write("a", eventstore.JSONEvent("t", 1))
	require.Contains(t, v.call("GET streams").Streams, eventRef{"a", 0})
	require.Empty(t, v.call("GET groups").Problem)
}

func TestASessionNeedsBothSecretsAndEndsWithSignOut(t *testing.T) {
	v := newVisitor(t, server.Config{}, false)
	v.signIn("admin", "changeit")
	require.True(t, v.cookie.HttpOnly)
	require.Equal(t, http.SameSiteStrictMode, v.cookie.SameSite)
	onlyKey, onlyCookie, both := *v, *v, *v
	onlyKey.cookie, onlyCookie.key = nil, "other"
	require.Equal(t, "login", onlyKey.call("GET session").Problem)
	require.Equal(t, "login", onlyCookie.call("GET session").Problem)
	require.Equal(t, "admin", both.call("GET session").User)
	v.call("POST sign-out")
	require.Equal(t, "login", both.call("GET session").Problem)
}

func TestWrongPasswordsAreLimited(t *testing.T) {
	v := newVisitor(t, server.Config{}, false)
	for range maxFailures {
		require.Empty(t, v.signIn("ops", "changeit").Problem, "a right password does not count, and does not end the count")
		require.Equal(t, "login", v.signIn("admin", "wrong").Problem)
	}
	require.Equal(t, errTooManyFailures.Error(), v.signIn("admin", "changeit").Message)
}

func TestSessionsAndFailedSignInsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s sessions
		begin := func() *http.Request {
			time.Sleep(time.Second)
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
			cookie, key := s.create(login{user: "ada"})
			r.Header.Set("Cookie", cookieName(r)+"="+cookie)
			r.Header.Set(keyHeader, key)
			return r
		}
		valid := func(r *http.Request) bool { _, err := s.find(r); return err == nil }
		first, second := begin(), begin()
		for range maxSessions - 1 {
			s.create(login{})
		}
		require.False(t, valid(first))
		require.Len(t, s.all, maxSessions)
		require.True(t, valid(second))
		time.Sleep(sessionTTL)
		require.False(t, valid(second))

		for i := range maxFailingAddrs {
			require.True(t, s.countAttempt(strconv.Itoa(i)))
		}
		require.False(t, s.countAttempt("another"))
		time.Sleep(failureWindow)
		require.True(t, s.countAttempt("another"))
	})
}

func TestAnonymousVisitorsLeaveCapacityForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reading atomic.Int32
		release := make(chan struct{})
		h := New(Config{
			Client: func(context.Context) (*eventstore.Client, error) { return nil, nil },
			Admin: func(_ context.Context, user, _ string) (*admin.Admin, error) {
				if user == "" {
					reading.Add(1)
					<-release
				}
				return nil, admin.ErrNotFound
			},
		}).(*handler)
		defer close(release)
		for range 2 * maxRequests {
			go (&visitor{t: t, handler: h, key: noKey}).send("GET groups")
		}
		synctest.Wait()
		require.EqualValues(t, maxAnonymous, reading.Load())

		v := &visitor{t: t, handler: h, key: noKey}
		require.Empty(t, v.call("GET session").Problem)
		require.Contains(t, v.signIn("", "").Message, "the user name must be")
		cookie, key := h.sessions.create(login{user: "ada"})
		v.cookie, v.key = &http.Cookie{Name: "eventstore-page-2180", Value: cookie}, key
		require.Equal(t, "missing", v.call("GET groups").Problem)
	})
}
