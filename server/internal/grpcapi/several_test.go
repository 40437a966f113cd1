package grpcapi_test

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

const (
	appendSession = "kurrentdb.protocol.v2.streams.StreamsService/AppendSession"
	appendRecords = "kurrentdb.protocol.v2.streams.StreamsService/AppendRecords"
)

// recordsFor returns a request with a new record for each name.
func recordsFor(streams ...string) *rpcpb.SeveralRequest {
	m := new(rpcpb.SeveralRequest)
	for _, stream := range streams {
		m.Records = append(m.Records, &rpcpb.SeveralRecord{
			Id: new(uuid.NewString()), Stream: stream, Data: []byte("{}"),
			Schema: &rpcpb.SeveralRecord_Schema{Format: rpcpb.SeveralRecord_Json, Name: "t"},
		})
	}
	return m
}

func withCheck(m *rpcpb.SeveralRequest, stream string, state int64) *rpcpb.SeveralRequest {
	m.Checks = append(m.Checks, &rpcpb.SeveralRequest_Check{Stream: &rpcpb.StreamState{Stream: stream, State: state}})
	return m
}

// reason returns the reason of an error, and decodes its second detail into detail, which may be nil.
func (e ending) reason(t *testing.T, detail proto.Message) string {
	t.Helper()
	b, err := base64.RawStdEncoding.DecodeString(e.trailers.Get("Grpc-Status-Details-Bin"))
	require.NoError(t, err)
	var status rpcpb.Status
	var reason rpcpb.ErrorReason
	require.NoError(t, proto.Unmarshal(b, &status))
	require.NoError(t, proto.Unmarshal(status.GetDetails()[0].GetValue(), &reason))
	if detail != nil {
		require.NoError(t, proto.Unmarshal(status.GetDetails()[1].GetValue(), detail))
	}
	return reason.GetReason()
}

// dialTCP returns a TCP client of the administrator. The caller closes it.
func (c *client) dialTCP(url string) *eventstore.Client {
	c.t.Helper()
	tcp, err := eventstore.Connect(c.t.Context(), url, eventstore.WithDialer(c.network.Dial))
	require.NoError(c.t, err)
	return tcp
}

// storedTypes returns the types of the events of a stream, as a TCP client reads them.
func (c *client) storedTypes(stream string) (types []string) {
	c.t.Helper()
	tcp := c.dialTCP(c.server.AdminURL())
	defer func() { _ = tcp.Close() }()
	for e, err := range tcp.ReadStream(c.t.Context(), stream, eventstore.Start) {
		require.NoError(c.t, err)
		types = append(types, e.Event.Type)
	}
	return types
}

// storedPositions returns the events of the type t in the order of the log, in the form 0@a.
func (c *client) storedPositions(url string) (positions []string) {
	c.t.Helper()
	tcp := c.dialTCP(url)
	defer func() { _ = tcp.Close() }()
	for e, err := range tcp.ReadAll(c.t.Context(), eventstore.Start) {
		require.NoError(c.t, err)
		if e.Event.Type == "t" {
			positions = append(positions, fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream))
		}
	}
	return positions
}

func TestSeveralStreamsGetAllOrNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{Dialect: server.Dialect261()})
		first := withCheck(withCheck(recordsFor("a", "b", "a"), "a", -1), "c", -1)
		var reply, again rpcpb.SeveralReply
		c.expect(rpc.OK, appendRecords, &reply, first)
		require.Len(t, reply.GetStreams(), 2)
		require.EqualValues(t, 1, reply.GetStreams()[0].GetState())

		var failed rpcpb.FailedChecks
		e := c.expect(rpc.FailedPrecondition, appendRecords, nil, withCheck(withCheck(recordsFor("b", "c"), "b", 0), "a", 0))
		require.Equal(t, "APPEND_CONSISTENCY_VIOLATION", e.reason(t, &failed))
		require.Len(t, failed.GetChecks(), 1)
		require.EqualValues(t, 1, failed.GetChecks()[0].GetIndex())
		require.EqualValues(t, 1, failed.GetChecks()[0].GetConflict().GetActual())

		part := func(stream string, expected int64) *rpcpb.SessionPart {
			return &rpcpb.SessionPart{Stream: stream, Expected: &expected, Records: recordsFor("").GetRecords()}
		}
		require.Equal(t, "STREAM_REVISION_CONFLICT", c.expect(rpc.FailedPrecondition, appendSession, nil, part("c", -1), part("b", 7)).reason(t, nil))
		cancelled := c.open(appendSession, part("c", -1))
		synctest.Wait()
		cancelled.end()
		synctest.Wait()
		c.expect(rpc.OK, appendSession, nil, part("c", -1), part("b", 0))

		c.expect(rpc.OK, appendRecords, &again, first) // although c exists now
		require.True(t, proto.Equal(&reply, &again), "%v", &again)
		first.Records = append(first.Records, recordsFor("d").GetRecords()...)
		c.expect(rpc.FailedPrecondition, appendRecords, nil, first)
		c.as("ops", "changeit").expect(rpc.PermissionDenied, appendRecords, nil, recordsFor("d", "$system"))
		c.as("ops", "changeit").expect(rpc.PermissionDenied, appendRecords, nil, withCheck(recordsFor("d"), "$system", -1))
		require.Equal(t, []string{"0@a", "0@b", "1@a", "0@c", "1@b"}, c.storedPositions(c.server.AdminURL()))
	})
}

func TestASessionKeepsTheDataOfEachRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{Dialect: server.Dialect261()})
		sizes := map[string]int{"a": 10, "b": 100 << 10, "c": 10, "d": 10}
		var parts []proto.Message
		for stream, size := range sizes {
			part := &rpcpb.SessionPart{Stream: stream, Records: recordsFor("").GetRecords()}
			part.Records[0].Data = []byte(strings.Repeat(stream, size))
			parts = append(parts, part)
		}
		c.expect(rpc.OK, appendSession, nil, parts...)
		tcp := c.dialTCP(c.server.AdminURL())
		defer func() { _ = tcp.Close() }()
		for stream, size := range sizes {
			e, err := tcp.LastEvent(t.Context(), stream)
			require.NoError(t, err)
			require.Equal(t, strings.Repeat(stream, size), string(e.Event.Data))
			require.JSONEq(t, `{"$schema.name":"t","$schema.format":"Json"}`, string(e.Event.Metadata))
		}
	})
}

func TestAStreamAndItsMetadataAreUndeletedTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{Dialect: server.Dialect261()})
		c.expect(rpc.OK, appendRecords, nil, recordsFor("a"))
		tcp := c.dialTCP(c.server.AdminURL())
		defer func() { _ = tcp.Close() }()
		_, err := tcp.Delete(t.Context(), "a", eventstore.Any)
		require.NoError(t, err)
		m := withCheck(recordsFor("a", "$$a", "a"), "a", -5)
		m.Records[1].Schema.Name = "$metadata"
		c.expect(rpc.OK, appendRecords, nil, m)
		c.expect(rpc.OK, appendRecords, nil, m)
		require.Len(t, c.storedTypes("a"), 2)
		c.expect(rpc.FailedPrecondition, appendRecords, nil, withCheck(recordsFor("a"), "a", -5))
	})
}

func TestEventTypesBeyondASCIINeed261(t *testing.T) {
	t.Parallel()
	for dialect, want := range map[server.Dialect]rpc.Code{server.Dialect260(): rpc.InvalidArgument, server.Dialect261(): rpc.OK} {
		synctest.Test(t, func(t *testing.T) {
			c := start(t, server.Config{Dialect: dialect})
			c.expect(rpc.OK, appendRecords, nil, recordsFor("a"))
			m := recordsFor("a")
			m.Records[0].Schema.Name = "größe"
			c.expect(want, appendRecords, nil, m)
		})
	}
}

func TestLimitsOfAnAppendToSeveralStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{Dialect: server.Dialect261()})
		many := func(n int, name func(int) string) *rpcpb.SeveralRequest {
			streams := make([]string, n)
			for i := range streams {
				streams[i] = name(i)
			}
			return recordsFor(streams...)
		}
		tooLarge := map[string]*rpcpb.SeveralRequest{
			"1000 streams":  many(1001, func(i int) string { return fmt.Sprint(i) }),
			"10000 records": many(10_001, func(int) string { return "a" }),
			"stream names":  many(2, func(int) string { return strings.Repeat("a", 1<<20) }),
		}
		if testenv.ByLane(false, true) {
			m := recordsFor("a", "b", "c")
			for _, r := range m.GetRecords() {
				r.Data = make([]byte, 32<<20/3)
			}
			tooLarge["33554432 bytes"] = m
		}
		for text, m := range tooLarge {
			require.Contains(t, c.expect(rpc.Aborted, appendRecords, nil, m).message, text)
		}
		c.expect(rpc.InvalidArgument, appendRecords, nil, recordsFor("a", "A"))

		failing := recordsFor("a")
		for i := range 200 {
			withCheck(failing, fmt.Sprint(i, strings.Repeat("ä", i*i/20)), 0)
		}
		e := c.expect(rpc.FailedPrecondition, appendRecords, nil, failing)
		require.Less(t, len(fmt.Sprint(e.trailers)), 8<<10, "clients drop larger headers")
		require.Empty(t, c.storedPositions(c.server.AdminURL()))
	})
}

func TestSeveralStreamsAcrossAChangeOfLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, nodes := startNodes(t, server.Config{Dialect: server.Dialect261()})
		var hint rpcpb.OtherLeader
		require.Equal(t, "NOT_LEADER_NODE", nodes[1].expect(rpc.FailedPrecondition, appendRecords, nil, recordsFor("a")).reason(t, &hint))
		require.Equal(t, nodes[0].url, fmt.Sprintf("http://%s:%d", hint.GetLeader().GetHost(), hint.GetLeader().GetPort()))

		confirmed, lost := recordsFor("a", "b"), recordsFor("b", "a")
		nodes[0].expect(rpc.OK, appendRecords, nil, confirmed)
		old, _ := cluster.Leader()
		require.NoError(t, cluster.Partition(old))
		require.Equal(t, "OPERATION_TIMEOUT", nodes[0].expect(rpc.DeadlineExceeded, appendRecords, nil, lost).reason(t, nil))
		time.Sleep(20 * time.Second) // for the election
		leader, _ := cluster.Leader()
		require.NotEqual(t, old, leader)
		c := connect(t, nodes[0].network, cluster.HTTPURL(leader))
		url := strings.Replace(cluster.NodeURL(leader), "//", "//admin:changeit@", 1)
		require.Equal(t, []string{"0@a", "0@b"}, c.storedPositions(url))
		c.expect(rpc.OK, appendRecords, nil, lost)
		c.expect(rpc.OK, appendRecords, nil, confirmed) // a new leader does not know the ids
		require.Equal(t, []string{"0@a", "0@b", "1@b", "1@a", "2@a", "2@b"}, c.storedPositions(url))
	})
}
