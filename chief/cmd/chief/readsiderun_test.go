package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
)

// readHandler is a read handler of an application, over gRPC and HTTP.
type readHandler struct {
	cospb.UnimplementedReadSideHandlerServiceServer
	got chan string // the id of the read side and the event
}

func (h readHandler) HandleReadSide(_ context.Context, r *cospb.HandleReadSideRequest) (*cospb.HandleReadSideResponse, error) {
	h.got <- r.GetReadSideId() + " " + textOf(r.GetEvent())
	return &cospb.HandleReadSideResponse{Successful: true}, nil
}

func (h readHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Event []byte `json:"event"`
		State []byte `json:"state"`
		ID    string `json:"read_side_id"`
		Meta  struct {
			Entity string `json:"entity_id"`
		} `json:"meta"`
	}
	event := new(anypb.Any)
	if json.NewDecoder(r.Body).Decode(&request) != nil || proto.Unmarshal(request.Event, event) != nil ||
		r.URL.Path != "/v1/readside/handle" || r.Header.Get("x-cos-entity-id") != request.Meta.Entity || string(request.State) != string(request.Event) {
		http.Error(w, "the request is not valid", http.StatusBadRequest)
		return
	}
	h.got <- request.ID + " " + textOf(event)
	_, _ = io.WriteString(w, `{"successful": true}`)
}

// The program sends the events to read handlers over gRPC and HTTP, and the commands for read sides control it.
func TestServeWithReadSides(t *testing.T) {
	h := readHandler{got: make(chan string, 10)}
	grpcAddress := serveGRPC(t, func(s *grpc.Server) { cospb.RegisterReadSideHandlerServiceServer(s, h) })
	web := httptest.NewServer(h)
	defer web.Close()
	config := filepath.Join(t.TempDir(), "sides.yaml")
	_, grpcPort, err := net.SplitHostPort(grpcAddress)
	require.NoError(t, err)
	_, webPort, err := net.SplitHostPort(web.Listener.Addr().String())
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(config, []byte("readSideId: a\nhost: 127.0.0.1\nport: "+grpcPort+
		"\n---\nreadSideId: b\nprotocol: http\nhost: 127.0.0.1\nport: "+webPort+"\nfailurePolicy: STOP\n"), 0o600))
	n := start(t, append(serveHandler(t, &texts{}), "COS_READ_SIDE_ENABLED=true", "COS_READ_SIDE_CONFIG="+config, "COS_READ_SIDE_BREAKER_ENABLED=true"))
	_, err = n.process(t.Context(), "7", "first")
	require.NoError(t, err)
	got := []string{<-h.got, <-h.got}
	slices.Sort(got)
	require.Equal(t, []string{"a first", "b first"}, got)

	var out, errs bytes.Buffer
	require.Zero(t, run(t.Context(), []string{"readside", "list", "--address", n.addresses[0]}, process{nil, &out, &errs}), &errs)
	require.Equal(t, 2*16+1, strings.Count(out.String(), "\n"), &out)
	require.Zero(t, run(t.Context(), []string{"readside", "restart", "--address", n.addresses[0], "--id", "b"}, process{nil, &out, &errs}), &errs)
	require.Equal(t, "b first", <-h.got)
	require.Zero(t, run(t.Context(), []string{"readside", "to-end", "--address", n.addresses[0], "--id", "a"}, process{nil, &out, &errs}), &errs)
	_, err = n.process(t.Context(), "7", "second")
	require.NoError(t, err)
	got = []string{<-h.got, <-h.got}
	slices.Sort(got)
	require.Equal(t, []string{"a second", "b second"}, got)
	n.end()
}

// serveReadHandler starts a read handler, and returns the variables of a read side for it.
func serveReadHandler(t *testing.T, h readHandler, id string) []string {
	t.Helper()
	_, port, err := net.SplitHostPort(serveGRPC(t, func(s *grpc.Server) { cospb.RegisterReadSideHandlerServiceServer(s, h) }))
	require.NoError(t, err)
	return []string{"COS_READ_SIDE_ENABLED=true", "COS_READ_SIDE_CONFIG__HOST__" + id + "=127.0.0.1", "COS_READ_SIDE_CONFIG__PORT__" + id + "=" + port}
}

// The killed process has the leases of all shards. The next one never counts it as alive, so it has nothing to wait for.
func TestADirectoryIsTakenOverAtOnceAfterAKill(t *testing.T) {
	h, dir := readHandler{got: make(chan string, 10)}, t.TempDir()
	environ := slices.Concat(serveHandler(t, &texts{}), serveReadHandler(t, h, "a"),
		[]string{"COS_ADDRESS=127.0.0.1", "COS_PORT=0", "COS_COMMAND_HANDLER_TIMEOUT=60", "COS_NUM_SHARDS=2"})
	for _, pair := range environ {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
	killed := kills.Start(t, t.Context(), programVariable+"=1", "serve", "--db", dir, "--health", "off")
	require.True(t, killed.Lines.Scan())
	first := &node{t: t, ChiefOfStateServiceClient: cospb.NewChiefOfStateServiceClient(dial(t, killed.Lines.Text(), insecure.NewCredentials()))}
	for _, id := range []string{"7", "8"} { // one in each shard
		_, err := first.process(t.Context(), id, "before")
		require.NoError(t, err)
		require.Equal(t, "a before", <-h.got)
	}
	killed.Kill()
	require.Error(t, killed.Wait())

	n := start(t, environ, "--db", dir)
	for _, id := range []string{"7", "8"} {
		_, err := n.process(t.Context(), id, "after")
		require.NoError(t, err)
		for text := <-h.got; text != "a after"; text = <-h.got {
			require.Equal(t, "a before", text)
		}
	}
	require.NotContains(t, n.end(), "lease")
}
