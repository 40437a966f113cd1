package server

import (
	"encoding/json"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groups"
)

// newerServer starts a server in the dialect of a version from 20.6 on, without TLS.
func newerServer(t *testing.T, d Dialect, change func(*Config)) *node {
	t.Helper()
	d.TLS = false
	network := memnet.New()
	cfg := Config{Listen: network.Listen, Dialect: d}
	if change != nil {
		change(&cfg)
	}
	s, err := Start(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return &node{Server: s, network: network}
}

// TestNewerPermissionsOverHTTP checks who may use the routes of newer versions. The recordings have most of them, but
// not for each kind of user. Wrong parameters are refused after the permissions are checked.
func TestNewerPermissionsOverHTTP(t *testing.T) {
	const (
		no   = http.StatusUnauthorized
		good = http.StatusOK
	)
	for _, d := range []Dialect{Dialect20(), Dialect2110(), Dialect226(), Dialect2310()} {
		n := newerServer(t, d, func(cfg *Config) { cfg.Projections, cfg.EnableAtomPubOverHTTP = true, true })
		require.Equal(t, http.StatusCreated, n.asked(t, http.MethodPost, "/users", `{"loginName":"u","password":"changeit"}`, "admin").status)
		forAnybody, badNumber := good, http.StatusBadRequest // the replies to anonymous users
		if d.NoAnonymous {
			forAnybody, badNumber = no, no
		}
		for _, c := range []struct {
			method, path, body       string
			anonymous, u, ops, admin int
		}{
			{"GET", "/ping", "", good, good, good, good},
			{"GET", "/info", "", good, good, good, good},
			{"GET", "/gossip", "", good, good, good, good},
			{"GET", "/stats", "", forAnybody, good, good, good},
			{"GET", "/users", "", no, no, no, good},
			{"GET", "/users/u", "", no, no, no, good},
			{"GET", "/users/$current", "", no, good, good, good},
			{"POST", "/users/u/command/enable", "", no, no, no, good},
			{"POST", "/users/u/command/change-password", `{"currentPassword":"changeit","newPassword":"changeit"}`, no, good, no, no},
			{"GET", "/subscriptions", "", no, good, good, good},
			{"PUT", "/subscriptions/s/g", `{"bufferSize":0}`, no, no, 400, 400},
			{"GET", "/subscriptions/s/g/0", "", no, 400, 400, 400},
			{"GET", "/subscriptions/$x/g/0", "", no, no, no, 400},
			{"GET", "/subscriptions/viewparkedmessages/s/g/head/backward/x", "", no, 400, 400, 400},
			{"POST", "/subscriptions/restart", "", no, no, good, good},
			{"GET", "/projections/any", "", no, good, good, good},
			{"GET", "/projection/$streams/config", "", no, no, good, good},
			{"POST", "/projections/restart", "{}", no, no, good, good},
			{"GET", "/streams/s/x?format=json", "", badNumber, 400, 400, 400},
			{"GET", "/streams/$x/x?format=json", "", no, no, no, 400},
			{"GET", "/streams/$all?format=json", "", no, no, no, good},
			{"GET", "/streams/s/metadata/x?format=json", "", badNumber, 400, 400, 400},
			{"GET", "/streams/$x/metadata/x?format=json", "", no, no, no, 400},
		} {
			accept := []string{"Accept", "application/json,application/vnd.eventstore.competingatom+json"}
			for login, want := range map[string]int{"": c.anonymous, "u": c.u, "ops": c.ops, "admin": c.admin} {
				require.Equal(t, want, n.asked(t, c.method, c.path, c.body, login, accept...).status, "%s %s by %q in %s", c.method, c.path, login, d.rules().Version())
			}
		}
	}
}

// TestStreamsOverHTTPAreOff checks what is left without EnableAtomPubOverHTTP: the streams of scavenges, and parked
// messages.
func TestStreamsOverHTTPAreOff(t *testing.T) {
	for _, on := range []bool{false, true} {
		n := newerServer(t, Dialect20(), func(cfg *Config) { cfg.EnableAtomPubOverHTTP = on })
		p := n.peer(t)
		p.appended("s", core.ExpectNoStream, "a")
		status := func(method, path string) int {
			return n.asked(t, method, path, "", "admin", "Accept", "application/vnd.eventstore.atom+json").status
		}
		want, wantDelete := http.StatusNotFound, http.StatusNotFound
		if on {
			want, wantDelete = http.StatusOK, http.StatusNoContent
		}
		require.Equal(t, want, status(http.MethodGet, "/streams/s"))
		require.Equal(t, want, status(http.MethodGet, "/streams/s/0"))
		require.Equal(t, want, status(http.MethodGet, "/streams/$all"))
		require.Equal(t, wantDelete, status(http.MethodDelete, "/streams/s"))

		a := n.asked(t, http.MethodPost, "/admin/scavenge", "", "ops", "Accept", "application/json")
		require.Equal(t, http.StatusOK, a.status)
		var started struct {
			ID string `json:"scavengeId"`
		}
		require.NoError(t, json.Unmarshal(a.body, &started))
		require.Equal(t, http.StatusOK, status(http.MethodGet, "/streams/$scavenges/"+started.ID+"/head/20"))

		var info struct {
			Features struct {
				AtomPub, UserManagement, Projections bool
			}
		}
		require.NoError(t, json.Unmarshal(n.asked(t, http.MethodGet, "/info", "", "").body, &info))
		require.Equal(t, on, info.Features.AtomPub)
		require.True(t, info.Features.UserManagement)
		require.False(t, info.Features.Projections)
	}
	n := run(t)
	n.peer(t).appended("s", core.ExpectNoStream, "a")
	require.Equal(t, http.StatusOK, n.asked(t, http.MethodGet, "/streams/s?format=json", "", "").status, "4.1 always has them")
}

// TestNewerGroupSettingsOverHTTP checks that a setting of 0 is refused, and that a position may be a string.
func TestNewerGroupSettingsOverHTTP(t *testing.T) {
	for _, c := range []struct {
		dialect Dialect
		body    string
		status  int
		reason  string
		text    string // the body of a rejection
		want    groupConfig
	}{
		{dialect: Dialect20(), body: `{"bufferSize": 0}`, status: 400, reason: "Buffer Size (0) must be positive"},
		{dialect: Dialect2310(), body: `{"bufferSize": 0}`, status: 400, text: "Buffer Size (0) must be positive"},
		{dialect: Dialect20(), body: `{"startFrom": 2, "startPosition": "3"}`, status: 201, want: groupConfig{StartFrom: 2, Strategy: groups.RoundRobin}},
		{dialect: Dialect2110(), body: `{"startFrom": 2, "startPosition": "3"}`, status: 201, want: groupConfig{StartFrom: 3, Strategy: groups.RoundRobin}},
		{dialect: Dialect2110(), body: `{"startPosition": "C:1/P:1"}`, status: 200},
		{dialect: Dialect2110(), body: `{nonsense`, status: 201, want: groupConfig{Strategy: groups.RoundRobin}},
		{dialect: Dialect2110(), body: `{"namedConsumerStrategy": ""}`, status: 201, want: groupConfig{Strategy: groups.DispatchToSingle}},
		{dialect: Dialect2110(), body: `{"namedConsumerStrategy": "", "preferRoundRobin": true}`, status: 201, want: groupConfig{Strategy: groups.RoundRobin}},
	} {
		n := newerServer(t, c.dialect, nil)
		a := n.asked(t, http.MethodPut, "/subscriptions/s/g", c.body, "admin")
		require.Equal(t, c.status, a.status, c.body)
		require.Equal(t, c.reason, a.reason, c.body)
		if c.status != http.StatusCreated {
			require.Equal(t, c.text, string(a.body), c.body)
			require.Equal(t, http.StatusNotFound, n.asked(t, http.MethodGet, "/subscriptions/s/g/info", "", "admin").status)
			continue
		}
		var info struct {
			Config groupConfig `json:"config"`
		}
		require.NoError(t, json.Unmarshal(n.asked(t, http.MethodGet, "/subscriptions/s/g/info", "", "admin").body, &info))
		require.Equal(t, c.want.StartFrom, info.Config.StartFrom, c.body)
		require.Equal(t, c.want.Strategy, info.Config.Strategy, c.body)
	}
}

// TestRestartOfGroups checks that a group begins again at its checkpoint, and keeps messages that it has replayed.
func TestRestartOfGroups(t *testing.T) {
	n := newerServer(t, Dialect2110(), nil)
	p := n.peer(t)
	p.appended("s", core.ExpectNoStream, "a")
	p.appended("s", 0, "b")
	require.Equal(t, http.StatusCreated, n.asked(t, http.MethodPut, "/subscriptions/s/g", "{}", "admin").status)
	take := func() (titles []string, ids []string) {
		a := n.asked(t, http.MethodGet, "/subscriptions/s/g/9?embed=body", "", "admin", "Accept", "application/vnd.eventstore.competingatom+json")
		require.Equal(t, http.StatusOK, a.status)
		var feed struct {
			Entries []struct {
				Title string
				ID    string `json:"eventId"`
			}
		}
		require.NoError(t, json.Unmarshal(a.body, &feed))
		for _, e := range feed.Entries {
			titles, ids = append(titles, e.Title), append(ids, e.ID)
		}
		return titles, ids
	}
	post := func(path string, want int) {
		t.Helper()
		require.Equal(t, want, n.asked(t, http.MethodPost, "/subscriptions/"+path, "", "admin").status, path)
		_, err := n.core.WriteEvent("other", core.ExpectAny, core.JSONEvent("t", nil)) // the writer has parked what was asked before
		require.NoError(t, err)
	}
	titles, ids := take()
	require.Equal(t, []string{"1@s", "0@s"}, titles)
	post("s/g/nack/"+ids[1]+"?action=park", http.StatusAccepted)
	post("s/g/replayParked", http.StatusOK)
	post("restart", http.StatusOK)
	titles, _ = take()
	require.Equal(t, []string{"1@s", "0@s"}, titles, "both of the stream, and the replayed one is lost")
}

// TestGossipOfANewCluster checks the states before and after the first election.
func TestGossipOfANewCluster(t *testing.T) {
	for _, c := range []struct {
		dialect                 Dialect
		first, leader, follower string
	}{
		{Dialect41(), "Unknown", "Master", "Slave"},
		{Dialect2110(), "DiscoverLeader", "Leader", "Follower"},
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			c.dialect.TLS = false
			cluster, err := StartCluster(3, Config{Listen: network.Listen, Dialect: c.dialect})
			require.NoError(t, err)
			defer func() { require.NoError(t, cluster.Close()) }()
			nodes := &testCluster{cluster, t, network}
			states := func() (all []string) {
				for _, m := range nodes.gossip(1) {
					all = append(all, m.State)
				}
				return all
			}
			require.Equal(t, []string{"Manager", c.first, "Manager"}, states())
			nodes.ready()
			require.ElementsMatch(t, []string{c.leader, c.follower, c.follower}, states())
		})
	}
}
