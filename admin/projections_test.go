package admin_test

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

// tests/official/clients/projections_test.go has the tests with the recordings of gRPC.

// acceptingServer returns an Admin for a leader of a version that accepts each request, and a function that returns the
// requests since its last call, without those for /info.
func acceptingServer(t *testing.T, version string) (*admin.Admin, func() string) {
	t.Helper()
	requests := make(chan string, 10)
	a := canned(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/info" {
			_, _ = io.WriteString(w, `{"esVersion": "`+version+`", "state": "leader"}`)
			return
		}
		body, _ := io.ReadAll(r.Body)
		requests <- strings.TrimSpace(r.Method + " " + r.RequestURI + " " + r.Header.Get("Content-Type") + " " + string(body))
		_, _ = io.WriteString(w, `{"projections": [{"name": "a"}, {"name": "a?b", "status": "Running"}]}`)
	})
	return a, func() (got string) {
		for len(requests) > 0 {
			got += <-requests
		}
		return got
	}
}

// The routes and parameters are those of ProjectionsController.cs in 4.1.4, 23.10.6 and 26.1.0.
func TestTheHTTPRequestsForProjections(t *testing.T) {
	a, sent := acceptingServer(t, "26.1.0")
	ctx, no := t.Context(), false
	const name, inPath, inQuery = "größe +&", "gr%C3%B6%C3%9Fe%20+&", "gr%C3%B6%C3%9Fe%20%2B%26"
	const source, body = "fromStream('ä')\n", " application/json fromStream('ä')"
	sends := func(err error, want string) {
		t.Helper()
		require.NoError(t, err)
		require.Equal(t, want, sent())
	}
	create := "POST /projections/continuous?name=" + inQuery + "&type=JS&enabled=true&"
	sends(a.CreateProjection(ctx, name, source, admin.CreateProjectionOptions{}), create+"emit=false&trackemittedstreams=false"+body)
	sends(a.CreateProjection(ctx, name, source, admin.CreateProjectionOptions{Emit: true, TrackEmittedStreams: true, Engine: 1}),
		create+"emit=true&trackemittedstreams=true"+body)
	sends(a.CreateProjection(ctx, name, source, admin.CreateProjectionOptions{Emit: true, Engine: 2}),
		create+"emit=true&trackemittedstreams=false&engineversion=2"+body)
	// Without emit the setting stays, and without type 4.1 keeps the handler of a system projection.
	sends(a.UpdateProjection(ctx, name, source, admin.UpdateProjectionOptions{}), "PUT /projection/"+inPath+"/query"+body)
	sends(a.UpdateProjection(ctx, name, source, admin.UpdateProjectionOptions{Emit: &no}), "PUT /projection/"+inPath+"/query?emit=false"+body)
	sends(a.AbortProjection(ctx, name), "POST /projection/"+inPath+"/command/abort")
	sends(a.ResetProjection(ctx, name), "GET /projection/"+inPath+"POST /projection/"+inPath+"/command/reset")
	sends(a.DeleteProjection(ctx, name, admin.DeleteProjectionOptions{EmittedStreams: true}),
		"DELETE /projection/"+inPath+"?deleteStateStream=false&deleteCheckpointStream=false&deleteEmittedStreams=true")
	sends(a.RestartProjections(ctx), "POST /projections/restart application/json")
	_, err := a.ProjectionResult(ctx, name, "tenant/ä b#?%41")
	sends(err, "GET /projection/"+inPath+"/result?partition=tenant%2F%C3%A4%20b%23%3F%2541")
}

func TestInvalidProjectionsAreNotSent(t *testing.T) {
	a, sent := acceptingServer(t, "26.2.0")
	ctx := t.Context()
	create := func(o admin.CreateProjectionOptions) error { return a.CreateProjection(ctx, "p", "q", o) }
	update := func(source string) error {
		return a.UpdateProjection(ctx, "p", source, admin.UpdateProjectionOptions{})
	}
	_, noName := a.Projection(ctx, "")
	for i, err := range []error{
		noName, a.ResetProjection(ctx, ""), a.AbortProjection(ctx, "\xff"), a.EnableProjection(ctx, strings.Repeat("x", 2001)),
		update(" \n"), update("\xff"), update(strings.Repeat("x", admin.MaxQuerySize+1)),
		create(admin.CreateProjectionOptions{Engine: 3}),
		create(admin.CreateProjectionOptions{TrackEmittedStreams: true}),
		create(admin.CreateProjectionOptions{Emit: true, TrackEmittedStreams: true, Engine: 2}),
		create(admin.CreateProjectionOptions{Metadata: map[string]any{"f": t.Name}}),
		create(admin.CreateProjectionOptions{Metadata: map[string]any{"\xff": 1}}),
		create(admin.CreateProjectionOptions{Metadata: map[string]any{"large": strings.Repeat("x", admin.MaxQuerySize)}}),
		a.UpdateProjection(ctx, "a/b", "q", admin.UpdateProjectionOptions{}), // it would switch emit off
	} {
		require.ErrorIs(t, err, eventstore.ErrArgument, i)
		require.False(t, eventstore.MaybeApplied(err))
	}
	require.Empty(t, sent())
}

// A change fails before it is sent if the server would ignore a part of it, or apply it to another projection.
func TestWhatAnOlderServerWouldIgnoreOrMisread(t *testing.T) {
	ctx := t.Context()
	a, sent := acceptingServer(t, "26.0.3")
	require.ErrorIs(t, a.CreateProjection(ctx, "p", "q", admin.CreateProjectionOptions{Engine: 2}), admin.ErrUnsupported)
	require.ErrorIs(t, a.UpdateProjection(ctx, "p", "q", admin.UpdateProjectionOptions{Metadata: map[string]any{"a": 1}}), admin.ErrUnsupported)
	require.Empty(t, sent())

	a, sent = acceptingServer(t, "4.1.4.0")
	for _, name := range []string{"a?b", "a#b", `b\..\a`, "b/../a", "%61", "."} { // each would reach another projection
		require.ErrorIs(t, a.DeleteProjection(ctx, name, admin.DeleteProjectionOptions{}), admin.ErrUnsupported, name)
	}
	require.ErrorIs(t, a.CreateProjection(ctx, "a/b", "q", admin.CreateProjectionOptions{}), admin.ErrUnsupported, "it could not be managed")
	require.Empty(t, sent())
	p, err := a.Projection(ctx, "a?b")
	require.NoError(t, err)
	require.True(t, p.Running())
	_, err = a.Projection(ctx, "a?c")
	require.ErrorIs(t, err, admin.ErrNotFound)

	a, sent = acceptingServer(t, "21.10.11.0")
	require.NoError(t, a.ResetProjection(ctx, "a?b"))
	require.Equal(t, "POST /projection/a%3Fb/command/reset", sent())
}

// The statistics are those of CoreProjectionV2.cs and ManagedProjection.cs in 26.1.0.
func TestAProjectionOfEngine2IsNotReset(t *testing.T) {
	for statistics, want := range map[string]error{
		`{"status": "Running", "epoch": 0, "version": 0, "position": ""}`:          admin.ErrUnsupported,
		`{"status": "Stopped", "epoch": -1, "version": -1, "position": ""}`:        admin.ErrUnsupported,
		`{"status": "Faulted", "epoch": 0, "version": 0, "position": null}`:        admin.ErrUnsupported,
		`{"status": "Faulted", "epoch": -1, "version": -1, "position": ""}`:        nil, // its query does not compile
		`{"status": "Stopped", "epoch": 6, "version": 6, "position": "rec-1: -1"}`: nil,
	} {
		posts := make(chan string, 1)
		a := canned(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				posts <- r.URL.Path
			}
			_, _ = io.WriteString(w, map[string]string{"/info": `{"esVersion": "26.1.0"}`, "/projection/p": statistics}[r.URL.Path])
		})
		require.ErrorIs(t, a.ResetProjection(t.Context(), "p"), want, statistics)
		require.Equal(t, want == nil, len(posts) == 1, statistics)
	}
}

// recordedHTTP finds the method, the path, the login, the status and the body of each exchange in a recording.
var recordedHTTP = regexp.MustCompile(`(?m)^> (\w+) (\S+)( \(admin:changeit\))?\n(?:.+\n)*?< HTTP/1.1 (\d+).*\n(?:<.*\n)*\n((?:[^=\n].*\n)*)`)

func TestProjectionsWithRecordedHTTPReplies(t *testing.T) {
	for _, folder := range []string{"eventstore-4.1.4", "newer/eventstore-21.10.11", "newer/eventstore-22.10.5", "newer/eventstore-23.10.6"} {
		recording, err := os.ReadFile("../testdata/captures/" + folder + "/projections.http.txt")
		require.NoError(t, err)
		exchanges := recordedHTTP.FindAllStringSubmatch(strings.ReplaceAll(string(recording), "\r", ""), -1)
		a, ctx := canned(t, func(w http.ResponseWriter, r *http.Request) {
			for _, e := range exchanges {
				if e[1] == r.Method && e[2] == r.URL.Path && e[3] != "" {
					status, _ := strconv.Atoi(e[4])
					w.WriteHeader(status)
					_, _ = io.WriteString(w, strings.TrimSpace(e[5]))
					return
				}
			}
			t.Errorf("%s has no reply to %s %s", folder, r.Method, r.URL)
		}), t.Context()

		p, err := a.Projection(ctx, "$by_category")
		require.NoError(t, err, folder)
		require.Equal(t, 1, p.CachedPartitions, folder)
		for _, read := range []func(context.Context, string, string) (json.RawMessage, error){a.ProjectionState, a.ProjectionResult} {
			value, err := read(ctx, "$by_category", "")
			require.NoError(t, err, folder)
			require.Empty(t, value, folder)
			_, err = read(ctx, "nothing", "")
			require.ErrorIs(t, err, admin.ErrNotFound, folder)
		}
		require.NoError(t, a.DisableProjection(ctx, "$stream_by_category"), folder)
		require.ErrorIs(t, a.DeleteProjection(ctx, "nothing", admin.DeleteProjectionOptions{}), admin.ErrNotFound, folder)
		err = a.DeleteProjection(ctx, "$stream_by_category", admin.DeleteProjectionOptions{})
		require.ErrorContains(t, err, "status 500 We currently don't allow for the deletion of System Projections.", folder)
		require.False(t, eventstore.MaybeApplied(err), folder)
	}
}

func TestAChangeWithoutAReplyIsNotRepeated(t *testing.T) {
	for name, serve := range map[string]http.HandlerFunc{
		"cut":           func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"timed out":     func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusRequestTimeout) },
		"not forwarded": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) },
	} {
		var requests atomic.Int64
		a, ctx := canned(t, func(w http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			serve(w, r)
		}), t.Context()
		changes := []error{
			a.CreateProjection(ctx, "p", "q", admin.CreateProjectionOptions{}), a.UpdateProjection(ctx, "p", "q", admin.UpdateProjectionOptions{}),
			a.ResetProjection(ctx, "$streams"), a.AbortProjection(ctx, "p"), a.DeleteProjection(ctx, "p", admin.DeleteProjectionOptions{}),
		}
		require.EqualValues(t, len(changes), requests.Load(), name)
		for _, err := range changes {
			require.True(t, eventstore.MaybeApplied(err), "%s: %v", name, err)
		}
		_, err := a.ProjectionState(ctx, "p", "")
		require.Error(t, err)
		require.False(t, eventstore.MaybeApplied(err), name)
	}
	unreached, err := admin.New("http://node", eventstore.WithDialer(memnet.New().Dial))
	require.NoError(t, err)
	err = unreached.ResetProjection(t.Context(), "p")
	require.Error(t, err)
	require.False(t, eventstore.MaybeApplied(err))
}

func TestAGRPCCallForAProjectionGoesToTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, dialect := memnet.New(), server.Dialect261()
		dialect.TLS = false
		nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen, Dialect: dialect, Projections: true})
		require.NoError(t, err)
		defer func() { require.NoError(t, nodes.Close()) }()
		require.NoError(t, nodes.WaitReady(t.Context()))
		var last atomic.Value
		open := func(target string, opts ...eventstore.Option) *admin.Admin {
			a, err := admin.New(target, append(opts, eventstore.WithCredentials("admin", "changeit"),
				eventstore.WithDialer(func(ctx context.Context, kind, addr string) (net.Conn, error) {
					last.Store(addr)
					return network.Dial(ctx, kind, strings.TrimPrefix(addr, "nat-"))
				}))...)
			require.NoError(t, err)
			return a
		}
		gossip, err := open(nodes.AdminURL()).Gossip(t.Context())
		require.NoError(t, err)
		addrs := map[string]string{}
		for _, m := range gossip.Members {
			addrs[m.State] = net.JoinHostPort(m.ExternalHTTPIP, strconv.Itoa(m.ExternalHTTPPort))
		}

		err = open("kurrentdb://"+addrs["Follower"]+"?tls=false").ResetProjection(t.Context(), "a/b")
		require.ErrorIs(t, err, eventstore.ErrNotLeader)
		require.Equal(t, addrs["Follower"], last.Load())
		nat := eventstore.WithAddressTranslation(func(addr string) (string, error) { return "nat-" + addr, nil })
		err = open("kurrentdb+discover://"+addrs["Follower"]+"?tls=false", nat).ResetProjection(t.Context(), "a/b")
		require.ErrorIs(t, err, admin.ErrNotFound)
		require.ErrorContains(t, err, "Projection 'a/b' not found")
		require.Equal(t, "nat-"+addrs["Leader"], last.Load())
	})
}

func TestSystemProjectionsOfTheEmbeddedServer(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.WithServer(server.Config{Dialect: server.Dialect261(), Projections: true}), eventstoretest.TLS())
	a, ctx := srv.Admin(t), t.Context()
	require.NoError(t, a.ResetProjection(ctx, "$by_category"))
	require.NoError(t, a.RestartProjections(ctx))
	_, err := a.ProjectionState(ctx, "a/b", "")
	require.ErrorContains(t, err, "Projection 'a/b' not found", "gRPC works with TLS")
	require.ErrorIs(t, a.ResetProjection(ctx, "nothing"), admin.ErrNotFound, "and HTTP/1.1 still does")
	require.ErrorIs(t, a.As("admin", "wrong").AbortProjection(ctx, "a/b"), eventstore.ErrNotAuthenticated)
}
