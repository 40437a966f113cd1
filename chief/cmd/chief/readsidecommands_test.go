package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

// fakeManager has the services for read sides, as a tool for Chief of State knows them. It records the requests.
type fakeManager struct {
	cospb.ReadSideManagerServiceServer // nil: the tests call no other methods
	chiefpb.UnimplementedReadSideServiceServer
	got     string
	limited bool // the request has a deadline
	shards  []*chiefpb.Shard
	failed  uint32
}

// change answers a request that changes a read side. The read side "broken" cannot be changed, and there are 16 shards.
func (f *fakeManager) change(method, id string, shard ...uint64) (bool, error) {
	f.got = fmt.Sprint(method, " ", id, shard)
	if len(shard) > 0 && shard[0] > 15 {
		return false, status.Error(codes.InvalidArgument, "the shard must be from 0 to 15\x1b[2J")
	}
	return id != "broken", nil
}

func (f *fakeManager) PauseReadSide(_ context.Context, r *cospb.PauseReadSideRequest) (*cospb.PauseReadSideResponse, error) {
	ok, err := f.change("pause", r.GetReadSideId())
	return &cospb.PauseReadSideResponse{Successful: ok}, err
}

func (f *fakeManager) PauseReadSideByShard(_ context.Context, r *cospb.PauseReadSideByShardRequest) (*cospb.PauseReadSideByShardResponse, error) {
	ok, err := f.change("pause", r.GetReadSideId(), r.GetClusterShardNumber())
	return &cospb.PauseReadSideByShardResponse{Successful: ok}, err
}

func (f *fakeManager) ResumeReadSide(_ context.Context, r *cospb.ResumeReadSideRequest) (*cospb.ResumeReadSideResponse, error) {
	ok, err := f.change("resume", r.GetReadSideId())
	return &cospb.ResumeReadSideResponse{Successful: ok}, err
}

func (f *fakeManager) ResumeReadSideByShard(_ context.Context, r *cospb.ResumeReadSideByShardRequest) (*cospb.ResumeReadSideByShardResponse, error) {
	ok, err := f.change("resume", r.GetReadSideId(), r.GetClusterShardNumber())
	return &cospb.ResumeReadSideByShardResponse{Successful: ok}, err
}

func (f *fakeManager) RestartReadSide(_ context.Context, r *cospb.RestartReadSideRequest) (*cospb.RestartReadSideResponse, error) {
	ok, err := f.change("restart", r.GetReadSideId())
	return &cospb.RestartReadSideResponse{Successful: ok}, err
}

func (f *fakeManager) RestartReadSideByShard(_ context.Context, r *cospb.RestartReadSideByShardRequest) (*cospb.RestartReadSideByShardResponse, error) {
	ok, err := f.change("restart", r.GetReadSideId(), r.GetClusterShardNumber())
	return &cospb.RestartReadSideByShardResponse{Successful: ok}, err
}

func (f *fakeManager) SkipOffset(_ context.Context, r *cospb.SkipOffsetRequest) (*cospb.SkipOffsetResponse, error) {
	ok, err := f.change("skip", r.GetReadSideId())
	return &cospb.SkipOffsetResponse{Successful: ok}, err
}

func (f *fakeManager) SkipOffsetByShard(_ context.Context, r *cospb.SkipOffsetByShardRequest) (*cospb.SkipOffsetByShardResponse, error) {
	ok, err := f.change("skip", r.GetReadSideId(), r.GetClusterShardNumber())
	return &cospb.SkipOffsetByShardResponse{Successful: ok}, err
}

func (f *fakeManager) GetLatestOffset(_ context.Context, r *cospb.GetLatestOffsetRequest) (*cospb.GetLatestOffsetResponse, error) {
	f.got = r.GetReadSideId()
	return &cospb.GetLatestOffsetResponse{Offsets: []*cospb.ReadSideOffset{
		{ClusterShardNumber: 10, Offset: 1 << 60}, {ClusterShardNumber: 2}, {ClusterShardNumber: 0, Offset: 7},
	}}, nil
}

func (f *fakeManager) GetLatestOffsetByShard(_ context.Context, r *cospb.GetLatestOffsetByShardRequest) (*cospb.GetLatestOffsetByShardResponse, error) {
	f.got = r.GetReadSideId()
	return &cospb.GetLatestOffsetByShardResponse{Offsets: &cospb.ReadSideOffset{ClusterShardNumber: r.GetClusterShardNumber(), Offset: 7}}, nil
}

func (f *fakeManager) ListShards(ctx context.Context, r *chiefpb.ListShardsRequest) (*chiefpb.ListShardsResponse, error) {
	f.got = r.GetReadSideId()
	_, f.limited = ctx.Deadline()
	return &chiefpb.ListShardsResponse{Shards: f.shards}, nil
}

func (f *fakeManager) ListSkipped(_ context.Context, r *chiefpb.ListSkippedRequest) (*chiefpb.ListSkippedResponse, error) {
	f.got = fmt.Sprint(r.GetReadSideId(), r.GetLimit())
	if r.GetReadSideId() == "many" {
		n := int(min(cmp.Or(r.GetLimit(), 100), 1000))
		return &chiefpb.ListSkippedResponse{Events: slices.Repeat([]*chiefpb.SkippedEvent{{EntityId: "a"}}, n)}, nil
	}
	return &chiefpb.ListSkippedResponse{Events: []*chiefpb.SkippedEvent{
		{EntityId: "account-7", RevisionNumber: 3, Attempts: 6, Error: "no such\ntable"}, {EntityId: "a", RevisionNumber: 12, Attempts: 1},
	}}, nil
}

func (f *fakeManager) ReplaySkipped(ctx context.Context, r *chiefpb.ReplaySkippedRequest) (*chiefpb.ReplaySkippedResponse, error) {
	f.got = r.GetReadSideId()
	_, f.limited = ctx.Deadline()
	return &chiefpb.ReplaySkippedResponse{Handled: 2, Failed: f.failed}, nil
}

// serveManager starts a gRPC server and returns its address.
func serveManager(t *testing.T, register func(*grpc.Server)) string {
	t.Helper()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := grpc.NewServer()
	register(s)
	go func() { _ = s.Serve(listener) }()
	t.Cleanup(s.Stop)
	return listener.Addr().String()
}

func (f *fakeManager) serve(t *testing.T) (address string) {
	t.Helper()
	return serveManager(t, func(s *grpc.Server) {
		cospb.RegisterReadSideManagerServiceServer(s, f)
		chiefpb.RegisterReadSideServiceServer(s, f)
	})
}

// readside runs a command such as "list --id a", and returns the exit code and what it prints.
func runReadside(t *testing.T, address, command string) (code int, out, stderr string) {
	t.Helper()
	var stdout, errors bytes.Buffer
	code = run(t.Context(), append([]string{"readside", "--address", address}, strings.Fields(command)...), process{nil, &stdout, &errors})
	return code, stdout.String(), errors.String()
}

func TestListReadSides(t *testing.T) {
	ago := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(-d)) }
	f := &fakeManager{shards: []*chiefpb.Shard{
		{ReadSideId: "bank-db", Number: 10, State: chiefpb.Shard_STATE_RUNNING, Process: "node-1", Offset: 4096, WaitingSince: ago(-time.Minute)},
		{
			ReadSideId: "bank-db", Number: 2, State: chiefpb.Shard_STATE_RETRYING, Process: "node-2", Offset: 7, WaitingSince: ago(200 * time.Second),
			LastError: "no\x1b[2J \u009b2J table", FailingEntityId: "account-7", FailingRevision: 3,
		},
		{ReadSideId: "audit", Number: 3, State: chiefpb.Shard_STATE_WAITING},
	}}
	address := f.serve(t)
	code, out, stderr := runReadside(t, address, "list")
	require.Zero(t, code, stderr)
	require.Equal(t, strings.TrimPrefix(`
READ SIDE  SHARD  STATE     LAG  OFFSET  PROCESS  ERROR
audit      3      waiting   -    0       -        -
bank-db    2      retrying  3m   7       node-2   revision 3 of account-7: no\u001b[2J \u009b2J table
bank-db    10     running   0s   4096    node-1   -
`, "\n"), out)
	require.Empty(t, f.got)
	require.True(t, f.limited)

	t.Setenv("CHIEF_ADDRESS", address)
	var stdout, errors bytes.Buffer
	require.Zero(t, run(t.Context(), []string{"readside", "list", "--json", "--id=bank-db"}, process{nil, &stdout, &errors}), errors.String())
	require.Equal(t, "bank-db", f.got)
	require.Equal(t, 1, strings.Count(stdout.String(), "\n"))
	require.NotContains(t, stdout.String(), "\u009b")
	var response struct{ Shards []map[string]any }
	require.NoError(t, json.Unmarshal(stdout.Bytes(), &response))
	require.Equal(t, "audit", response.Shards[0]["readSideId"])
	require.Contains(t, response.Shards[0], "waitingSince", "also without a value")
	require.Equal(t, "no\x1b[2J \u009b2J table", response.Shards[1]["lastError"])

	f.shards[0].LastError = strings.Repeat("x", 5<<20) // more than gRPC allows by default
	code, out, stderr = runReadside(t, address, "list")
	require.Zero(t, code, stderr)
	require.Greater(t, len(out), 5<<20)
}

func TestOffsetsOfAReadSide(t *testing.T) {
	f := &fakeManager{}
	address := f.serve(t)
	for command, want := range map[string]string{
		"offset --id bank-db":                  "SHARD  OFFSET\n0      7\n2      0\n10     1152921504606846976\n",
		"offset --id bank-db --shard 5":        "SHARD  OFFSET\n5      7\n",
		"offset --id bank-db --shard 0 --json": `{"offsets":[{"clusterShardNumber":"0","offset":"7"}]}` + "\n",
	} {
		code, out, stderr := runReadside(t, address, command)
		require.Zero(t, code, stderr)
		require.Equal(t, want, out)
		require.Equal(t, "bank-db", f.got)
	}
}

func TestChangeReadSides(t *testing.T) {
	f := &fakeManager{}
	address := f.serve(t)
	for _, command := range []string{"pause", "resume", "restart", "skip"} {
		code, out, stderr := runReadside(t, address, command+" --id bank-db")
		require.Zero(t, code, stderr)
		require.Empty(t, out)
		require.Equal(t, command+" bank-db[]", f.got)

		code, out, _ = runReadside(t, address, command+" --id bank-db --shard 0 --json")
		require.Zero(t, code)
		require.Equal(t, `{"successful":true}`+"\n", out)
		require.Equal(t, command+" bank-db[0]", f.got)

		code, out, stderr = runReadside(t, address, command+" --id broken")
		require.Equal(t, exitFailed, code)
		require.Empty(t, out)
		require.Equal(t, "chief: "+command+`: the request for read side "broken" was not successful: see the log of chief serve`+"\n", stderr)

		code, _, stderr = runReadside(t, address, command+" --id bank-db --shard 16")
		require.Equal(t, exitFailed, code)
		require.Equal(t, "chief: "+address+`: the shard must be from 0 to 15\u001b[2J`+"\n", stderr)
	}
}

func TestACommandTakesOneReadSideAndOneShard(t *testing.T) {
	f := &fakeManager{}
	address := f.serve(t)
	rejected := map[string]string{
		"pause --id a --shard 1 --shard 2": "--shard: given more than once: run the command once for each shard",
		"pause --id a --shard 1,2":         `"1,2"`,
		"pause --id a --shard=":            "--shard: ", // it must not mean all shards
	}
	for command := range strings.FieldsSeq("list offset pause resume skip restart to-end skipped replay forget") {
		rejected[command+" --id a --id b"] = "--id: given more than once: run the command once for each read side"
	}
	for command, want := range rejected {
		code, _, stderr := runReadside(t, address, command)
		require.Equal(t, exitUsage, code, command)
		require.Contains(t, stderr, want)
		require.Empty(t, f.got)
	}

	code, _, stderr := runReadside(t, address, "pause --id a,b --id a,b --shard 1 --shard 1")
	require.Zero(t, code, stderr)
	require.Equal(t, "pause a,b[1]", f.got)
}

func TestSkippedEvents(t *testing.T) {
	f := &fakeManager{}
	address := f.serve(t)
	code, out, stderr := runReadside(t, address, "skipped --id bank-db")
	require.Zero(t, code)
	require.Empty(t, stderr)
	require.Equal(t, "bank-db100", f.got)
	require.Equal(t, strings.TrimPrefix(`
ENTITY     REVISION  ATTEMPTS  ERROR
account-7  3         6         no such\u000atable
a          12        1         -
`, "\n"), out)
	code, _, stderr = runReadside(t, address, "skipped --id bank-db --limit 2")
	require.Zero(t, code)
	require.Equal(t, "chief: there may be more than these 2 events, see --limit\n", stderr)
	code, _, stderr = runReadside(t, address, "skipped --id many --limit 5000")
	require.Zero(t, code)
	require.Contains(t, stderr, "there may be more than these 1000 events")
	code, _, stderr = runReadside(t, address, "skipped --id many --limit 0")
	require.Zero(t, code)
	require.Equal(t, "chief: there may be more than these 100 events, see --limit\n", stderr)

	code, out, stderr = runReadside(t, address, "replay --id bank-db")
	require.Zero(t, code, stderr)
	require.Equal(t, "HANDLED  FAILED\n2        0\n", out)
	require.False(t, f.limited, "it can take any time")
	f.failed = 1
	code, out, stderr = runReadside(t, address, "replay --id bank-db --json")
	require.Equal(t, exitFailed, code)
	require.Equal(t, `{"handled":2,"failed":1}`+"\n", out)
	require.Contains(t, stderr, "1 of 3 events failed again and were kept: see chief readside skipped")
}

func TestReadSideCommandsWithoutAnAnswer(t *testing.T) {
	closing := httptest.NewUnstartedServer(nil) // keeps its port, and closes each connection
	closing.Config.ConnState = func(c net.Conn, _ http.ConnState) { _ = c.Close() }
	closing.Start()
	defer closing.Close()
	closed := closing.Listener.Addr().String()
	code, _, stderr := runReadside(t, closed, "list")
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, closed)
	require.Contains(t, stderr, "Check that chief serve is running there, or set --address")

	code, _, stderr = runReadside(t, serveManager(t, func(*grpc.Server) {}), "pause --id a")
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, "Start chief serve with COS_READ_SIDE_ENABLED=true")

	for command, want := range map[string]string{
		"list --address nowhere": `--address (CHIEF_ADDRESS): "nowhere" is not HOST:PORT`,
		"pause --id a --shard=x": "--shard",
		"pause":                  "missing flags: --id=ID",
	} {
		code, _, stderr = runReadside(t, closed, command)
		require.Equal(t, exitUsage, code)
		require.Contains(t, stderr, want)
	}
}

// An interrupt ends a command that waits.
func TestInterruptedReadSideCommand(t *testing.T) {
	silent, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0") // accepts no connection
	require.NoError(t, err)
	defer func() { require.NoError(t, silent.Close()) }()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	var out, stderr bytes.Buffer
	require.Equal(t, exitFailed, run(ctx, []string{"readside", "list", "--address", silent.Addr().String()}, process{nil, &out, &stderr}))
	require.Equal(t, "chief: interrupted\n", stderr.String())
}

func TestAge(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Hour: "0s", 12900 * time.Millisecond: "12s", time.Minute: "1m", 59*time.Minute + 59*time.Second: "59m",
		47*time.Hour + time.Minute: "47h", 49 * time.Hour: "2d",
	} {
		require.Equal(t, want, age(d))
	}
}
