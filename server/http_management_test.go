package server

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/httpapi"
	"github.com/goeventstore/eventstore/server/internal/store"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// groupConfig is what GET /subscriptions/{stream}/{group}/info says about the settings.
type groupConfig struct {
	ResolveLinks     bool   `json:"resolveLinktos"`
	StartFrom        int64  `json:"startFrom"`
	MessageTimeout   int32  `json:"messageTimeoutMilliseconds"`
	ExtraStatistics  bool   `json:"extraStatistics"`
	MaxRetries       int32  `json:"maxRetryCount"`
	LiveBuffer       int32  `json:"liveBufferSize"`
	Buffer           int32  `json:"bufferSize"`
	ReadBatch        int32  `json:"readBatchSize"`
	PreferRoundRobin bool   `json:"preferRoundRobin"`
	CheckpointAfter  int32  `json:"checkPointAfterMilliseconds"`
	MinCheckpoint    int32  `json:"minCheckPointCount"`
	MaxCheckpoint    int32  `json:"maxCheckPointCount"`
	MaxSubscribers   int32  `json:"maxSubscriberCount"`
	Strategy         string `json:"namedConsumerStrategy"`
}

// usualConfig has the defaults of HTTP.
var usualConfig = groupConfig{
	MessageTimeout: 10_000, MaxRetries: 10, LiveBuffer: 500, Buffer: 500, ReadBatch: 20, CheckpointAfter: 1000,
	MinCheckpoint: 10, MaxCheckpoint: 500, MaxSubscribers: 10, Strategy: groups.RoundRobin,
}

// atomLink is a link of a feed.
type atomLink struct{ URI, Relation string }

// TestGroupsOverHTTP checks what is not in the recordings of a real server.
func TestGroupsOverHTTP(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	for _, path := range []string{"/subscriptions/s/g", "/subscriptions/s/h", "/subscriptions/a%20b/%24g"} {
		require.Equal(t, http.StatusCreated, n.asked(t, http.MethodPut, path, `{"extraStatistics": true}`, "admin").status, path)
	}
	p.appended("s", core.ExpectNoStream, "a")
	p.appended("s", 0, "b")
	p.connect("s", 1).gets(got{"0@s", "", 0})

	var info struct {
		Connections []struct {
			From      string `json:"from"`
			User      string `json:"username"`
			Processed int64  `json:"totalItemsProcessed"`
			Extra     []any  `json:"extraStatistics"`
			Slots     int    `json:"availableSlots"`
			InFlight  int    `json:"inFlightMessages"`
		} `json:"connections"`
		InFlight int `json:"totalInFlightMessages"`
	}
	require.NoError(t, json.Unmarshal(n.asked(t, http.MethodGet, "/subscriptions/s/g/info", "", "").body, &info))
	require.Equal(t, 1, info.InFlight)
	require.Len(t, info.Connections, 1)
	one := info.Connections[0]
	require.NotEmpty(t, one.From)
	require.Equal(t, "anonymous", one.User)
	require.EqualValues(t, 1, one.Processed)
	require.Equal(t, 1, one.InFlight)
	require.Zero(t, one.Slots)
	require.Equal(t, []any{}, one.Extra)

	var all []struct {
		Messages string `json:"getMessagesUri"`
	}
	require.NoError(t, json.Unmarshal(n.asked(t, http.MethodGet, "/subscriptions", "", "").body, &all))
	require.Len(t, all, 3)
	require.Equal(t, "http://127.0.0.1:2133/subscriptions/a%20b/%24g/1", all[2].Messages)

	for query, status := range map[string]int{"": http.StatusOK, "?stopAt=7": http.StatusOK, "?stopAt=-7": http.StatusBadRequest, "?stopAt=x": http.StatusBadRequest} {
		require.Equal(t, status, n.asked(t, http.MethodPost, "/subscriptions/a%20b/%24g/replayParked"+query, "", "admin").status, query)
	}
}

func TestGroupSettingsOverHTTP(t *testing.T) {
	n := run(t)
	with := func(change func(*groupConfig)) groupConfig {
		s := usualConfig
		change(&s)
		return s
	}
	for body, want := range map[string]groupConfig{
		"{nonsense":                          usualConfig,
		"null":                               usualConfig,
		"[]":                                 usualConfig,
		`{"bufferSize": "10"}`:               usualConfig,
		`{"bufferSize": 0}`:                  usualConfig,
		`{"maxRetryCount": -1}`:              with(func(s *groupConfig) { s.MaxRetries = -1 }),
		`{"startFrom": -5}`:                  with(func(s *groupConfig) { s.StartFrom = -5 }),
		`{"namedConsumerStrategy":""}`:       with(func(s *groupConfig) { s.Strategy = groups.DispatchToSingle }),
		`{"namedConsumerStrategy":"Pinned"}`: with(func(s *groupConfig) { s.Strategy = groups.Pinned }),
		`{"resolveLinktos": true, "startFrom": 1, "messageTimeoutMilliseconds": 5000, "extraStatistics": true, "maxRetryCount": 3,
			"liveBufferSize": 50, "bufferSize": 60, "readBatchSize": 10, "checkPointAfterMilliseconds": 900, "minCheckPointCount": 2,
			"maxCheckPointCount": 20, "maxSubscriberCount": 5}`: {
			ResolveLinks: true, StartFrom: 1, MessageTimeout: 5000, ExtraStatistics: true, MaxRetries: 3, LiveBuffer: 50, Buffer: 60,
			ReadBatch: 10, CheckpointAfter: 900, MinCheckpoint: 2, MaxCheckpoint: 20, MaxSubscribers: 5, Strategy: groups.RoundRobin,
		},
	} {
		require.Equal(t, http.StatusCreated, n.asked(t, http.MethodPut, "/subscriptions/s/g", body, "admin").status, body)
		var info struct {
			Config groupConfig `json:"config"`
		}
		require.NoError(t, json.Unmarshal(n.asked(t, http.MethodGet, "/subscriptions/s/g/info", "", "").body, &info))
		want.PreferRoundRobin = want.Strategy == groups.RoundRobin
		require.Equal(t, want, info.Config, body)
		require.Equal(t, http.StatusOK, n.asked(t, http.MethodDelete, "/subscriptions/s/g", "", "admin").status)
	}
	for body, reason := range map[string]string{
		`{"bufferSize": -1}`:                       "Buffer Size (-1) must be positive",
		`{"liveBufferSize": -1}`:                   "Live Buffer Size (-1) must be positive",
		`{"readBatchSize": -1}`:                    "Read Batch Size (-1) must be positive",
		`{"bufferSize": 10, "readBatchSize": 20}`:  "BufferSize (10) must be larger than ReadBatchSize (20)",
		`{"bufferSize": 500, "readBatchSize":500}`: "BufferSize (500) must be larger than ReadBatchSize (500)",
	} {
		require.Equal(t, httpReply{status: http.StatusBadRequest, reason: reason}, n.asked(t, http.MethodPut, "/subscriptions/s/g", body, "admin"))
	}
}

// TestMessagesOverHTTP checks what is not in the recordings of a real server. Messages come again after their timeout,
// and are shared with consumers.
func TestMessagesOverHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		p := n.peer(t)
		settings := usualGroup("a b")
		settings.ResolveLinks, settings.MessageTimeout = true, 1500
		n.group(t, settings)
		p.appended("s", core.ExpectNoStream, "xy")
		p.linkTo("a b", "1@s", "9@nowhere")
		p.appended("a b", core.ExpectAny, "z")
		synctest.Wait() // until the group has the events
		type messagesFeed struct {
			Links   []atomLink
			Entries []struct {
				Title  string
				Stream string `json:"positionStreamId"`
				Links  []atomLink
			}
		}
		take := func(path string) (titles []string, f messagesFeed) {
			a := n.asked(t, http.MethodGet, "/subscriptions/a%20b/g"+path, "", "")
			require.Equal(t, http.StatusOK, a.status, "%s: %s", path, a.reason)
			require.Equal(t, "application/vnd.eventstore.competingatom+json", a.media)
			require.NoError(t, json.Unmarshal(a.body, &f))
			for _, e := range f.Entries {
				titles = append(titles, e.Title)
			}
			return titles, f
		}
		titles, one := take("?embed=rich")
		require.Equal(t, []string{"1@s"}, titles, "one, when nobody says how many")
		require.Equal(t, "a b", one.Entries[0].Stream)
		titles, two := take("/5")
		require.Equal(t, []string{"2@a b", "9@nowhere"}, titles)
		titles, none := take("/5")
		require.Empty(t, titles)
		require.Len(t, none.Links, 2, "nothing to ack")
		process := func(uri string) int {
			path, ok := strings.CutPrefix(uri, "http://127.0.0.1:2133")
			require.True(t, ok, uri)
			return n.asked(t, http.MethodPost, path, "", "").status
		}
		require.Equal(t, http.StatusAccepted, process(two.Entries[0].Links[2].URI), "acked")
		require.Equal(t, http.StatusAccepted, process(two.Entries[1].Links[3].URI+"?action=retry"), "nacked")
		m := p.connect("a b", 10)
		m.gets(got{"", "1@a b", 1})
		m.gets(got{"1@s", "0@a b", 1}) // after its timeout

		require.Equal(t, "nackAll", one.Links[1].Relation)
		require.Equal(t, http.StatusAccepted, process(one.Links[1].URI+"&action=PARK"), "the consumer's")
		m.awaitIdle()
		parked, err := n.core.View().Info(parkedStreamOf("a b"))
		require.NoError(t, err)
		require.True(t, parked.Exists())

		const path = "/subscriptions/a%20b/g"
		for _, bad := range []string{"/ack?ids=", "/ack", "/nack?ids=" + anID + "01,x", "/nack/x"} {
			require.Equal(t, http.StatusBadRequest, n.asked(t, http.MethodPost, path+bad, "", "").status, bad)
		}
		for _, bad := range []string{"/x", "/101", "/-1", "/4294967297"} {
			require.Equal(t, http.StatusBadRequest, n.asked(t, http.MethodGet, path+bad, "", "").status, bad)
		}
		require.Equal(t, http.StatusMethodNotAllowed, n.asked(t, http.MethodGet, path+"/ack/"+anID+"01", "", "").status)
		require.Equal(t, http.StatusUnauthorized, n.asked(t, http.MethodGet, "/subscriptions/%24users/g", "", "").status)
		require.Equal(t, http.StatusNotFound, n.asked(t, http.MethodGet, "/subscriptions/%24users/g", "", "admin").status)
	})
}

// TestProjectionsOverHTTP checks what is not in the recordings of a real server, and that a projection that was stopped
// misses nothing.
func TestProjectionsOverHTTP(t *testing.T) {
	off := run(t)
	const one = "/projection/$by_category"
	for _, path := range []string{"/projections/any", one, one + "/state"} {
		require.Equal(t, httpReply{status: http.StatusNotFound}, off.asked(t, http.MethodGet, path, "", "admin"))
	}
	n := runProjected(t)
	p := n.peer(t)
	indexed := func() {
		t.Helper()
		require.NoError(t, n.WaitForProjections(t.Context()))
	}
	type shown struct {
		Status, Position, LastCheckpoint string
		Version                          int64
		Progress                         float64
		Events                           int64 `json:"eventsProcessedAfterRestart"`
	}
	state := func() (s shown) {
		t.Helper()
		require.NoError(t, json.Unmarshal(n.asked(t, http.MethodGet, one, "", "").body, &s))
		return s
	}
	linked := func(stream string) (data []string) {
		t.Helper()
		v := n.core.View()
		require.NoError(t, v.Store.Events(stream, 0, store.DeletedNumber, v.At, func(r *store.Record) bool {
			data = append(data, string(core.EventData(r.Encoded)))
			return true
		}))
		return data
	}
	switched := func(command string) {
		t.Helper()
		require.Equal(t, http.StatusOK, n.asked(t, http.MethodPost, one+"/command/"+command, "", "admin").status)
	}
	for _, login := range []string{"", "ops"} {
		a := n.asked(t, http.MethodPost, one+"/command/disable", "", login)
		require.Equal(t, httpReply{http.StatusUnauthorized, "Not Authorized", "text/plain", nil, []byte("Not authorized")}, a)
	}
	indexed()
	p.appended("c-1", core.ExpectNoStream, "a")
	indexed()
	switched("disable")
	switched("disable")
	require.Equal(t, "Stopped", state().Status)
	p.appended("c-1", 0, "b")
	p.appended("c-2", core.ExpectNoStream, "c")
	indexed()
	require.Equal(t, []string{"0@c-1"}, linked("$ce-c"))
	require.Equal(t, []string{"0@c-1", "0@c-2"}, linked("$streams"), "the others go on")
	require.Less(t, state().Progress, 100.0)
	switched("enable")
	indexed()
	p.appended("c-2", 0, "d")
	indexed()
	require.Equal(t, []string{"0@c-1", "1@c-1", "0@c-2", "1@c-2"}, linked("$ce-c"), "what it missed, once")
	require.Equal(t, []string{"0@c-1", "0@c-2"}, linked("$streams"), "nothing twice")
	require.Equal(t, []string{"c-1", "c-2"}, linked("$category-c"))
	s := state()
	require.Equal(t, "Running", s.Status)
	require.EqualValues(t, 4, s.Version)
	require.EqualValues(t, 3, s.Events)
	require.NotEqual(t, s.LastCheckpoint, s.Position)
}

// stayingHost counts requests to shut down, and does not shut down.
type stayingHost struct {
	httpapi.Host
	shutdowns int
}

func (h *stayingHost) ShutDown() (rest func()) { return func() { h.shutdowns++ } }

// TestPermissionsOverHTTP checks who may manage the server and the users.
func TestPermissionsOverHTTP(t *testing.T) {
	n := run(t)
	staying := &stayingHost{Host: (*host)(n.Server)}
	side := httpapi.New(&httpapi.Config{
		URL: n.httpURL, TCPURL: n.url, Node: n.core, Users: n.users, Groups: n.groups, Host: staying, Dialect: new(core.Rules), Log: n.log,
	})
	for login, status := range map[string]int{"": http.StatusUnauthorized, "admin": http.StatusOK, "ops": http.StatusOK, "nobody": http.StatusUnauthorized} {
		require.Equal(t, httpReply{status: status}, ask(t, side, http.MethodPost, "/admin/scavenge", "", login), login)
		a := ask(t, side, http.MethodPost, "/admin/shutdown", "", login)
		require.Equal(t, status, a.status, login)
	}
	require.Equal(t, 2, staying.shutdowns)
	for _, c := range []struct {
		method, path, body string
		anonymous, ops     int
	}{
		{http.MethodGet, "/users", "", http.StatusOK, http.StatusOK},
		{http.MethodGet, "/users/admin", "", http.StatusOK, http.StatusOK},
		{http.MethodGet, "/users/$current", "", http.StatusUnauthorized, http.StatusOK},
		{http.MethodPost, "/users", `{"loginName":"x","password":"y"}`, http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodPut, "/users/ops", `{}`, http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodDelete, "/users/ops", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodPost, "/users/ops/command/disable", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodPost, "/users/ops/command/enable", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodPost, "/users/ops/command/reset-password", `{"newPassword":"x"}`, http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodGet, "/streams/$all?format=json", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodGet, "/streams/$users?format=json", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodGet, "/streams/$users/0?format=json", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodDelete, "/streams/$users", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodGet, "/streams/$$$users?format=json", "", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodPost, "/streams/$users/incoming/11111111-1111-1111-1111-111111111111", "{}", http.StatusUnauthorized, http.StatusUnauthorized},
		{http.MethodPost, "/streams/$x/metadata", "{}", http.StatusUnauthorized, http.StatusUnauthorized},
	} {
		header := []string{"Es-Eventid", "11111111-1111-1111-1111-111111111111"}
		if strings.Contains(c.path, "incoming") {
			header = append(header, "Es-Eventtype", "t")
		}
		require.Equal(t, c.anonymous, n.asked(t, c.method, c.path, c.body, "", header...).status, c.path)
		require.Equal(t, c.ops, n.asked(t, c.method, c.path, c.body, "ops", header...).status, c.path)
	}
	u, result := n.users.Get("ops")
	require.Equal(t, users.Success, result)
	require.False(t, u.Disabled)
}

// TestHealth checks that health needs no credentials. A server that was told to shut down is alive for a moment, but
// not ready.
func TestHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		expect := func(status int, body, path string) {
			t.Helper()
			a := n.asked(t, http.MethodGet, path, "", "")
			require.Equal(t, status, a.status, path)
			require.Equal(t, body, string(a.body), path)
		}
		expect(http.StatusNoContent, "", "/health/live")
		expect(http.StatusOK, "ready\n", "/health/ready")
		expect(http.StatusNotFound, "", "/health")
		rest := (*host)(n.Server).ShutDown()
		expect(http.StatusNoContent, "", "/health/live")
		expect(http.StatusServiceUnavailable, "shutting down\n", "/health/ready")
		rest()
		<-n.stop
	})
}
