package conformance_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/server"
)

// replayManaging plays the recording in which a projection is managed, to package admin and to the embedded server.
func replayManaging(t *testing.T, rec *recording) {
	t.Helper()
	pairs := readHTTP(t, rec)
	manageWithAdmin(t, pairs)
	manageASystemProjection(t, rec, pairs)
}

// recordedNode expects the requests of a recording in their order, and gives the recorded replies.
type recordedNode struct {
	t *testing.T

	mu         sync.Mutex
	left       []httpPair
	statistics map[string]httpReply // the last of each projection, by the path of the projection
}

// advance takes the recorded statistics that come before the next other request. Package admin reads the same document
// at the path of the projection, and it does not read the query.
func (n *recordedNode) advance() {
	for len(n.left) > 0 {
		next := n.left[0]
		path, isStatistics := strings.CutSuffix(next.path, "/statistics")
		switch {
		case isStatistics:
			var list struct{ Projections []json.RawMessage }
			if json.Unmarshal([]byte(next.reply.body), &list) == nil {
				next.reply.body = string(list.Projections[0])
			}
			n.statistics[path] = next.reply
		case !strings.HasSuffix(next.path, "/query?config=yes"):
			return
		}
		n.left = n.left[1:]
	}
}

func (n *recordedNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	n.mu.Lock()
	defer n.mu.Unlock()
	reply, hasStatistics := n.statistics[r.RequestURI]
	switch {
	case r.RequestURI == "/info":
		reply = httpReply{status: http.StatusOK, body: `{"esVersion": "26.1.0", "state": "leader"}`}
	case r.RequestURI == "/projection/nothing":
		reply = httpReply{status: http.StatusNotFound}
	case !hasStatistics && assert.NotEmpty(n.t, n.left):
		want := n.left[0]
		body, _ := io.ReadAll(r.Body)
		assert.Equal(n.t, []string{want.method, want.path, want.header.Get("Content-Type"), want.body},
			[]string{r.Method, r.RequestURI, r.Header.Get("Content-Type"), string(body)}, "line %d", want.n)
		reply = want.reply
		n.left = n.left[1:]
		n.advance()
	}
	w.Header().Set("Content-Type", reply.header.Get("Content-Type"))
	w.WriteHeader(reply.status)
	_, _ = io.WriteString(w, reply.body)
}

func manageWithAdmin(t *testing.T, pairs []httpPair) {
	t.Helper()
	node := &recordedNode{t: t, left: pairs, statistics: map[string]httpReply{}}
	srv := httptest.NewServer(node)
	defer srv.Close()
	a, err := admin.New(srv.URL, eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	ctx := t.Context()
	requireStatus := func(name, want string) admin.Projection {
		t.Helper()
		p, err := a.Projection(ctx, name)
		require.NoError(t, err)
		require.Equal(t, want, p.Status)
		require.Equal(t, want == "Running", p.Running())
		return p
	}
	requireState := func(want string) {
		t.Helper()
		state, err := a.ProjectionState(ctx, "rec", "")
		require.NoError(t, err)
		require.JSONEq(t, want, string(state))
	}
	requireNotDeleted := func() {
		t.Helper()
		err := a.DeleteProjection(ctx, "rec", admin.DeleteProjectionOptions{})
		require.ErrorContains(t, err, "hasn't been stopped or faulted. (disable the projection first")
		require.False(t, eventstore.MaybeApplied(err))
	}
	const byOne = "fromStream('rec-1').when({$init:function(){return {n:0}},e:function(s,e){s.n+=1;return s}})"
	byTwo, emit := strings.Replace(byOne, "+=1", "+=2", 1), true

	require.NoError(t, a.CreateProjection(ctx, "rec", byOne, admin.CreateProjectionOptions{}))
	require.Equal(t, admin.Projection{
		Name: "rec", Status: "Running", Mode: "Continuous", Epoch: -1, Position: "rec-1: 2", Progress: 100,
		LastCheckpoint: "rec-1: -1", Events: 3, ProcessingMillis: 2, CachedPartitions: 1,
	}, requireStatus("rec", "Running"))
	requireState(`{"n":3}`)
	require.ErrorIs(t, a.CreateProjection(ctx, "rec", byOne, admin.CreateProjectionOptions{}), admin.ErrConflict)
	require.NoError(t, a.UpdateProjection(ctx, "rec", byTwo, admin.UpdateProjectionOptions{}))
	requireState(`{"n":3}`)
	require.NoError(t, a.UpdateProjection(ctx, "rec", byTwo, admin.UpdateProjectionOptions{Emit: &emit}))
	require.NoError(t, a.ResetProjection(ctx, "rec"))
	requireState(`{"n":6}`)

	requireNotDeleted()
	require.NoError(t, a.AbortProjection(ctx, "rec"))
	requireStatus("rec", "Aborted/Stopped")
	require.NoError(t, a.AbortProjection(ctx, "rec"))
	requireNotDeleted()
	require.NoError(t, a.ResetProjection(ctx, "rec"))
	require.Negative(t, requireStatus("rec", "Stopped").Progress)
	require.NoError(t, a.DisableProjection(ctx, "rec"))
	require.NoError(t, a.DeleteProjection(ctx, "rec", admin.DeleteProjectionOptions{StateStream: true, CheckpointStream: true, EmittedStreams: true}))
	_, err = a.Projection(ctx, "rec")
	require.ErrorIs(t, err, admin.ErrNotFound)
	require.ErrorIs(t, a.DeleteProjection(ctx, "rec", admin.DeleteProjectionOptions{}), admin.ErrNotFound)

	require.ErrorIs(t, a.UpdateProjection(ctx, "nothing", byOne, admin.UpdateProjectionOptions{}), admin.ErrNotFound)
	require.ErrorIs(t, a.AbortProjection(ctx, "nothing"), admin.ErrNotFound)
	require.ErrorIs(t, a.ResetProjection(ctx, "nothing"), admin.ErrNotFound)

	require.NoError(t, a.CreateProjection(ctx, "bad", "fromStream((", admin.CreateProjectionOptions{}))
	require.Contains(t, requireStatus("bad", "Faulted").StateReason, "Unexpected end of input")
	require.NoError(t, a.DeleteProjection(ctx, "bad", admin.DeleteProjectionOptions{}))
	node.mu.Lock()
	defer node.mu.Unlock()
	require.Empty(t, node.left)
}

// manageASystemProjection sends the recorded commands and requests for statistics to the embedded server. That has only
// system projections, so the status, the media type and the keys of a reply are compared, but not its values.
func manageASystemProjection(t *testing.T, rec *recording, pairs []httpPair) {
	t.Helper()
	srv := newServed(t, server.Config{Dialect: rec.dialect(), Projections: true})
	player := httpPlayer{t: t, url: srv.HTTPURL()}
	var differences []string
	for _, x := range pairs {
		isCommand := strings.Contains(x.path, "/command/")
		isStatistics := strings.HasSuffix(x.path, "/statistics")
		isUnknown := x.reply.status == http.StatusNotFound
		switch {
		case isUnknown && x.method != http.MethodPut:
			require.Equal(t, x.reply.body, player.send(&x).body, "line %d", x.n)
		case isCommand, isStatistics:
			x.path = strings.NewReplacer("/rec/", "/$by_category/", "/bad/", "/$by_category/").Replace(x.path)
		default:
			continue
		}
		ours := player.send(&x)
		require.Equal(t, x.reply.status, ours.status, "line %d", x.n)
		require.Equal(t, x.reply.header.Get("Content-Type"), ours.header.Get("Content-Type"), "line %d", x.n)
		recorded, got := keysOf(x.reply.body), keysOf(ours.body)
		for _, key := range slices.Concat(recorded, got) {
			switch {
			case !slices.Contains(got, key):
				differences = append(differences, "lacks "+key)
			case !slices.Contains(recorded, key):
				differences = append(differences, "adds "+key)
			}
		}
	}
	slices.Sort(differences)
	// The dialect has the documents of 23.10 here.
	require.Equal(t, []string{"adds msgTypeId", "lacks partitionStateCacheEvictions", "lacks partitionStateCacheSize"}, slices.Compact(differences))
}

var aJSONKey = regexp.MustCompile(`"(\w+)":`)

// keysOf returns the keys of a JSON document, at any depth.
func keysOf(document string) (keys []string) {
	for _, match := range aJSONKey.FindAllStringSubmatch(document, -1) {
		keys = append(keys, match[1])
	}
	return keys
}
