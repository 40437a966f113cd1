package grpcapi_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
)

const (
	usersService       = "event_store.client.users.Users/"
	projectionsService = "event_store.client.projections.Projections/"
	operationsService  = "event_store.client.operations.Operations/"
)

// expect makes a call that must end with a code.
func (c *client) expect(code rpc.Code, method string, reply proto.Message, requests ...proto.Message) ending {
	c.t.Helper()
	e := c.call(method, reply, requests...)
	require.Equal(c.t, code, e.code, "%s: %s", method, e.message)
	return e
}

// supported returns the version of the server, and its methods in the form gossip/read.
func (c *client) supported() (version string, methods []string) {
	c.t.Helper()
	var reply rpcpb.Features
	c.as("", "").expect(rpc.OK, "event_store.client.server_features.ServerFeatures/GetSupportedMethods", &reply, &rpcpb.Empty{})
	for _, m := range reply.GetMethods() {
		methods = append(methods, m.GetService()[strings.LastIndex(m.GetService(), ".")+1:]+"/"+m.GetName())
	}
	return reply.GetVersion(), methods
}

// startNodes starts a cluster of three nodes, and returns a client for each. The leader is the first.
func startNodes(t *testing.T, cfg server.Config) (cluster *server.Cluster, nodes []*client) {
	t.Helper()
	network := memnet.New()
	cfg.Listen, cfg.Dialect.TLS = network.Listen, false
	cluster, err := server.StartCluster(3, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cluster.Close()) })
	require.NoError(t, cluster.WaitReady(t.Context()))
	leader, _ := cluster.Leader()
	for i := range 3 {
		nodes = append(nodes, connect(t, network, cluster.HTTPURL((leader+i)%3)))
	}
	return cluster, nodes
}

func namedRequest(name string) *rpcpb.NamedRequest {
	return &rpcpb.NamedRequest{Options: &rpcpb.NamedRequest_Options{Name: name}}
}

func userRequest(login, password string, groups ...string) *rpcpb.UserRequest {
	return &rpcpb.UserRequest{Options: &rpcpb.UserRequest_Options{Login: login, Password: password, Groups: groups}}
}

func TestOnlyMethodsThatWorkAreListed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{})
		version, methods := c.supported()
		require.Equal(t, "23.10.6", version)
		require.Subset(t, methods, []string{"gossip/read", "users/create", "operations/startscavenge"})
		require.NotContains(t, methods, "projections/enable")
		require.NotContains(t, methods, "streamsservice/appendrecords")
		require.Contains(t, c.expect(rpc.Unimplemented, projectionsService+"Enable", nil, namedRequest("$streams")).message, "Config.Projections")

		version, methods = start(t, server.Config{Dialect: server.Dialect261(), Projections: true}).supported()
		require.Equal(t, "26.1.0", version)
		require.Subset(t, methods, []string{"projections/enable", "streamsservice/appendrecords"})
		require.NotContains(t, methods, "projections/create")
		require.NotContains(t, methods, "operations/stopscavenge")
	})
}

// sameGossip compares the gossip over gRPC with that over HTTP. It returns the states and the priorities.
func (c *client) sameGossip() (states []string, priorities []int) {
	c.t.Helper()
	var reply rpcpb.Gossip
	c.as("", "").expect(rpc.OK, "event_store.client.gossip.Gossip/Read", &reply, &rpcpb.Empty{})
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, c.url+"/gossip", http.NoBody)
	require.NoError(c.t, err)
	response, err := c.transport.RoundTrip(request)
	require.NoError(c.t, err)
	defer func() { _ = response.Body.Close() }()
	var document struct {
		Members []struct {
			InstanceID       string
			TimeStamp        time.Time
			IsAlive          bool
			ExternalHTTPPort uint32
			NodePriority     int
		}
	}
	require.NoError(c.t, json.NewDecoder(response.Body).Decode(&document))
	require.Len(c.t, reply.GetMembers(), len(document.Members))
	for i, want := range document.Members {
		m := reply.GetMembers()[i]
		require.Equal(c.t, []any{want.InstanceID, want.TimeStamp.UnixNano() / 100, want.IsAlive, "db.example", want.ExternalHTTPPort},
			[]any{rpc.ParseUUID(m.GetInstance()).String(), m.GetTime(), m.GetAlive(), m.GetHttp().GetHost(), m.GetHttp().GetPort()})
		states, priorities = append(states, m.GetState().String()), append(priorities, want.NodePriority)
	}
	return states, priorities
}

func TestGossipAgreesWithThatOverHTTP(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := server.Config{AdvertiseHost: "db.example"}
		states, _ := start(t, cfg).sameGossip()
		require.Equal(t, []string{"Leader"}, states)

		_, nodes := startNodes(t, cfg)
		nodes[1].expect(rpc.OK, operationsService+"SetNodePriority", nil, &rpcpb.PriorityRequest{Priority: 7})
		time.Sleep(5 * time.Second) // for the gossip
		states, priorities := nodes[1].sameGossip()
		require.ElementsMatch(t, []string{"Leader", "Follower", "Follower"}, states)
		require.ElementsMatch(t, []int{0, 0, 7}, priorities)
	})
}

func TestUsersAreManaged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{})
		c.expect(rpc.OK, usersService+"Create", nil, userRequest("ann", "first", "staff"))
		require.Equal(t, "user-conflict", c.expect(rpc.AlreadyExists, usersService+"Create", nil, userRequest("ann", "other")).trailers.Get("Exception"))
		ann := c.as("ann", "first")
		var reply rpcpb.UserReply
		ann.expect(rpc.OK, usersService+"Details", &reply, userRequest("ann", ""))
		require.Equal(t, []string{"staff"}, reply.GetUser().GetGroups())
		require.Equal(t, time.Now().UnixNano()/100, reply.GetUser().GetUpdated().GetTicks())
		ann.expect(rpc.PermissionDenied, usersService+"Update", nil, userRequest("ann", "", "$admins"))
		ann.expect(rpc.PermissionDenied, operationsService+"Shutdown", nil, &rpcpb.Empty{})
		c.as("", "").expect(rpc.PermissionDenied, usersService+"Details", nil, &rpcpb.UserRequest{})
		ann.expect(rpc.OK, usersService+"ChangePassword", nil,
			&rpcpb.PasswordChange{Options: &rpcpb.PasswordChange_Options{Login: "ann", Current: "first", Password: "second"}})
		ann.expect(rpc.Unauthenticated, usersService+"Details", nil, userRequest("ann", ""))
		c.expect(rpc.OK, usersService+"Delete", nil, userRequest("ann", ""))
		require.Equal(t, "ann", c.expect(rpc.NotFound, usersService+"Details", nil, userRequest("ann", "")).trailers.Get("Login-Name"))
	})
}

func TestSystemProjectionsAreSwitched(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{Projections: true})
		status := func() string {
			var reply rpcpb.ProjectionStats
			c.expect(rpc.OK, projectionsService+"Statistics", &reply, namedRequest("$streams"))
			return reply.GetDetails().GetStatus()
		}
		c.as("ops", "changeit").expect(rpc.PermissionDenied, projectionsService+"Disable", nil, namedRequest("$streams"))
		require.Equal(t, "Running", status())
		c.expect(rpc.OK, projectionsService+"Disable", nil, namedRequest("$streams"))
		c.expect(rpc.OK, projectionsService+"RestartSubsystem", nil, &rpcpb.Empty{})
		require.Equal(t, "Stopped", status())
		c.expect(rpc.OK, projectionsService+"Enable", nil, namedRequest("$streams"))
		require.Equal(t, "Running", status())
		c.expect(rpc.Unknown, projectionsService+"Enable", nil, namedRequest("none"))
		c.as("ops", "changeit").expect(rpc.PermissionDenied, projectionsService+"Reset", nil, namedRequest("$streams"))
		c.expect(rpc.OK, projectionsService+"Reset", nil, namedRequest("$streams"))
		var stats rpcpb.ProjectionStats
		c.expect(rpc.OK, projectionsService+"Statistics", &stats, namedRequest("$streams"))
		require.Equal(t, []any{"Running", int64(2)}, []any{stats.GetDetails().GetStatus(), stats.GetDetails().GetEpoch()})
		for _, method := range []string{"Create", "Update", "Delete"} {
			c.expect(rpc.Unimplemented, projectionsService+method, nil, namedRequest("$streams"))
		}
	})
}

func TestOperationsOfASingleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{}) // over TCP this dialect replies to a scavenge at its end, without an id
		var reply rpcpb.ScavengeReply
		c.expect(rpc.OK, operationsService+"StartScavenge", &reply, &rpcpb.ScavengeRequest{Options: &rpcpb.ScavengeRequest_Options{}})
		require.Equal(t, rpcpb.ScavengeReply_Started, reply.GetResult())
		synctest.Wait()
		require.Contains(t, c.storedTypes("$scavenges-"+reply.GetId()), "$scavengeCompleted")
		c.expect(rpc.NotFound, operationsService+"StopScavenge", nil, namedRequest(reply.GetId()))

		stats := c.open("event_store.client.monitoring.Monitoring/Stats", &rpcpb.NodeStatsRequest{PeriodMs: 2000})
		startedAt := time.Now()
		var values rpcpb.NodeStats
		for range 3 {
			require.True(t, stats.receive(&values))
		}
		require.Equal(t, 4*time.Second, time.Since(startedAt))
		require.Contains(t, values.GetValues(), "es-checksum")

		c.expect(rpc.OK, operationsService+"Shutdown", nil, &rpcpb.Empty{})
		require.False(t, stats.receive(nil))
		require.Equal(t, rpc.Unavailable, stats.status().code)
		<-c.server.Done()
	})
}

func TestAClusterRejectsWhatItCannotDo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, nodes := startNodes(t, server.Config{})
		_, methods := nodes[0].supported()
		require.False(t, slices.Contains(methods, "operations/startscavenge"))
		nodes[0].expect(rpc.Unimplemented, operationsService+"StartScavenge", nil, &rpcpb.ScavengeRequest{Options: &rpcpb.ScavengeRequest_Options{}})
		nodes[0].expect(rpc.OK, operationsService+"RestartPersistentSubscriptions", nil, &rpcpb.Empty{})
		nodes[1].expect(rpc.NotFound, operationsService+"RestartPersistentSubscriptions", nil, &rpcpb.Empty{})
	})
}

func TestALeaderResigns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, nodes := startNodes(t, server.Config{})
		old, _ := cluster.Leader()
		_, methods := nodes[0].supported()
		require.Contains(t, methods, "operations/resignnode")
		nodes[2].expect(rpc.OK, operationsService+"SetNodePriority", nil, &rpcpb.PriorityRequest{Priority: 1})
		nodes[0].expect(rpc.OK, operationsService+"ResignNode", nil, &rpcpb.Empty{})
		time.Sleep(time.Second)
		leader, _ := cluster.Leader()
		require.Equal(t, (old+2)%3, leader)
	})
}
