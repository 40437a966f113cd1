package grpcapi_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

const groupService = "event_store.client.persistent_subscriptions.PersistentSubscriptions/"

// The sources of the groups in these tests. Each group has the name g.
const (
	groupOnS   = `stream{name:"s"}`
	groupOnAll = `all{}`
	groupFromS = `stream{stream{name:"s"} start{}}`
)

// groupTest has a gRPC client and a TCP client of one server.
type groupTest struct {
	*client
	tcp *eventstore.Client
}

func startGroupTest(t *testing.T, cfg server.Config) *groupTest {
	t.Helper()
	c := start(t, cfg)
	return newGroupTest(c, c.server.AdminURL())
}

func newGroupTest(c *client, target string) *groupTest {
	tcp, err := eventstore.Connect(c.t.Context(), target, eventstore.WithDialer(c.network.Dial), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = tcp.Close() })
	return &groupTest{c, tcp}
}

// request fills m from the text format of protobuf.
func (g *groupTest) request(m proto.Message, format string, args ...any) proto.Message {
	g.t.Helper()
	require.NoError(g.t, prototext.Unmarshal(fmt.Appendf(nil, format, args...), m))
	return m
}

// change calls Create or Update. The group writes a checkpoint after each message.
func (g *groupTest) change(method, source, settings string) ending {
	g.t.Helper()
	const format = `options{group:"g" %s settings{buffer:50 read_batch:20 checkpoint_max:1 checkpoint_after_ms:1000 strategy:RoundRobin %s}}`
	if !strings.Contains(settings, "timeout") {
		settings += " timeout_ms:600000"
	}
	return g.call(groupService+method, nil, g.request(&rpcpb.GroupChange{}, format, source, settings))
}

func (g *groupTest) ok(e ending) {
	g.t.Helper()
	require.Equal(g.t, rpc.OK, e.code, e.message)
}

// info returns the statistics of a group when the server has nothing more to do.
func (g *groupTest) info(source string) *rpcpb.GroupInfo {
	g.t.Helper()
	synctest.Wait()
	var reply rpcpb.GroupGetInfoReply
	g.ok(g.call(groupService+"GetInfo", &reply, g.request(&rpcpb.GroupGetInfo{}, `options{group:"g" %s}`, source)))
	return reply.GetInfo()
}

// add appends n events with the type t.
func (g *groupTest) add(stream string, n, size int) eventstore.WriteResult {
	g.t.Helper()
	events := make([]eventstore.EventData, n)
	for i := range events {
		events[i] = eventstore.EventData{Type: "t", Data: make([]byte, size)}
	}
	result, err := g.tcp.Append(g.t.Context(), stream, eventstore.Any, events)
	require.NoError(g.t, err)
	return result
}

func (g *groupTest) get(path string) string {
	g.t.Helper()
	r, err := http.NewRequestWithContext(g.t.Context(), http.MethodGet, g.url+path, http.NoBody)
	require.NoError(g.t, err)
	r.SetBasicAuth("admin", "changeit")
	transport := &http.Transport{DialContext: g.network.Dial, DisableKeepAlives: true}
	reply, err := transport.RoundTrip(r)
	require.NoError(g.t, err)
	defer func() { _ = reply.Body.Close() }()
	body, err := io.ReadAll(reply.Body)
	require.NoError(g.t, err)
	return string(body)
}

// groupReader is a consumer.
type groupReader struct{ *openCall }

func (g *groupTest) openRead(source string, window int) groupReader {
	g.t.Helper()
	return groupReader{g.open(groupService+"Read", g.request(&rpcpb.GroupRead{}, `options{group:"g" %s window:%d ids{}}`, source, window))}
}

func (g *groupTest) join(source string, window int) groupReader {
	g.t.Helper()
	r := g.openRead(source, window)
	var reply rpcpb.GroupReadReply
	require.True(g.t, r.receive(&reply))
	require.NotEmpty(g.t, reply.GetConfirmation().GetId())
	return r
}

// gets receives messages such as 0@s, and returns their ids.
func (r groupReader) gets(want ...string) (ids []*rpcpb.UUID) {
	r.t.Helper()
	for _, name := range want {
		var reply rpcpb.GroupReadReply
		require.True(r.t, r.receive(&reply))
		e := reply.GetEvent().GetEvent()
		require.Equal(r.t, name, fmt.Sprintf("%d@%s", e.GetNumber(), e.GetStream().GetName()))
		if link := reply.GetEvent().GetLink(); link != nil {
			e = link
		}
		ids = append(ids, e.GetId())
	}
	return ids
}

func (r groupReader) ack(ids ...*rpcpb.UUID) {
	r.send(&rpcpb.GroupRead{Content: &rpcpb.GroupRead_Ack_{Ack: &rpcpb.GroupRead_Ack{Ids: ids}}})
	synctest.Wait()
}

func (r groupReader) park(ids ...*rpcpb.UUID) {
	r.send(&rpcpb.GroupRead{Content: &rpcpb.GroupRead_Nack_{Nack: &rpcpb.GroupRead_Nack{Ids: ids, Action: rpcpb.GroupRead_Nack_Park}}})
	synctest.Wait()
}

// endsWith skips the remaining messages, and checks the status.
func (r groupReader) endsWith(code rpc.Code, exception string) {
	r.t.Helper()
	for r.receive(nil) {
		continue
	}
	require.Equal(r.t, code, r.status().code, r.status().message)
	require.Equal(r.t, exception, r.status().trailers.Get("Exception"))
}

func TestTCPAndGRPCConsumersShareAGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{})
		g.ok(g.change("Create", groupFromS, ""))
		require.ErrorIs(t, persistent.Create(t.Context(), g.tcp, "s", "g", persistent.DefaultSettings()), persistent.ErrGroupExists)
		first := g.join(groupOnS, 5)
		second, err := persistent.Join(t.Context(), g.tcp, persistent.Config{Stream: "s", Group: "g"})
		require.NoError(t, err)
		defer func() { _ = second.Close() }()

		g.add("s", 3, 1)
		first.ack(first.gets("0@s", "2@s")...)
		m, err := second.Recv(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 1, m.Event.Number)
		info := g.info(groupOnS)
		require.Len(t, info.GetConsumers(), 2)
		require.Equal(t, "0", info.GetCheckpoint(), "the TCP consumer has 1")

		require.NoError(t, second.Close())
		first.ack(first.gets("1@s")...)
		require.Equal(t, "2", g.info(groupOnS).GetCheckpoint())
		require.NoError(t, persistent.Delete(t.Context(), g.tcp, "s", "g"))
		first.endsWith(rpc.Canceled, "persistent-subscription-dropped")
		require.NoError(t, persistent.Create(t.Context(), g.tcp, "s", "g", persistent.DefaultSettings()))
		require.Equal(t, rpc.AlreadyExists, g.change("Create", groupFromS, "").code)
	})
}

func TestAStalledConsumerLeavesItsGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{})
		g.add("s", 40, 8<<10)
		g.ok(g.change("Create", groupFromS, "timeout_ms:1 max_retries:1000"))
		stalled := g.join(groupOnS, 40)
		time.Sleep(time.Minute) // each second it gets its messages again, and reads none
		require.Empty(t, g.info(groupOnS).GetConsumers())
		g.join(groupOnS, 1).gets("0@s")
		stalled.endsWith(rpc.ResourceExhausted, "")
	})
}

func TestAnOrdinaryUserSeesAndConsumesGroupsOnStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{})
		g.ok(g.change("Create", groupFromS, ""))
		g.ok(g.change("Create", `all{start{}}`, ""))
		a, err := admin.New(g.url, eventstore.WithDialer(g.network.Dial), eventstore.WithCredentials("admin", "changeit"))
		require.NoError(t, err)
		require.NoError(t, a.CreateUser(t.Context(), admin.NewUser{Login: "ann", FullName: "Ann", Password: "ann"}))

		ann := &groupTest{client: g.as("ann", "ann")}
		ann.join(groupOnS, 1)
		require.Equal(t, "ann", ann.info(groupOnS).GetConsumers()[0].GetUser())
		ann.openRead(groupOnAll, 1).endsWith(rpc.PermissionDenied, "access-denied")
		for _, method := range []string{"Create", "Update", "Delete", "ReplayParked", "RestartSubsystem"} {
			require.Equal(t, rpc.PermissionDenied, ann.call(groupService+method, nil, &rpcpb.Empty{}).code, method)
		}
	})
}

func TestGroupRequestsThatAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := startGroupTest(t, server.Config{})
		for source, code := range map[string]rpc.Code{
			`stream{stream{name:"s"}}`:                rpc.InvalidArgument,
			`stream{stream{name:"$all"} start{}}`:     rpc.Unknown,
			`stream{start{}}`:                         rpc.Internal,
			`all{position{commit:99999999}}`:          rpc.Internal,
			`all{position{prepare:1}}`:                rpc.Internal,
			`all{start{} filter{}}`:                   rpc.InvalidArgument,
			`all{start{} filter{types{regexp:"(x"}}}`: rpc.Unknown,
			`all{start{} filter{types{prefixes:"` + strings.Repeat("x", 8<<10) + `"}}}`: rpc.Unknown,
		} {
			require.Equal(t, code, g.change("Create", source, "").code, "%.50s", source)
		}
		require.Equal(t, rpc.NotFound, g.change("Update", groupFromS, "").code)
		g.openRead(groupOnS, 1).endsWith(rpc.NotFound, "persistent-subscription-does-not-exist")

		g.ok(g.change("Create", `all{start{}}`, ""))
		anonymous := &groupTest{client: g.as("", "")}
		anonymous.openRead(groupOnAll, 1).endsWith(rpc.PermissionDenied, "access-denied")
		for _, method := range []string{"Create", "Update", "Delete", "GetInfo", "List", "ReplayParked", "RestartSubsystem"} {
			require.Equal(t, rpc.PermissionDenied, anonymous.call(groupService+method, nil, &rpcpb.Empty{}).code, method)
		}
	})
}
