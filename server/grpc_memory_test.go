package server

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/held"
)

const (
	grpcStreams = "/event_store.client.streams.Streams/"
	largeBytes  = 100 << 10 // so many count in the memory of the HTTP port
)

// with261 runs a test with a server of the dialect 26.1 without TLS, in virtual time.
func with261(t *testing.T, test func(t *testing.T, n *node)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		network, dialect := memnet.New(), Dialect261()
		dialect.TLS = false
		s, err := Start(Config{Listen: network.Listen, Dialect: dialect})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		test(t, &node{Server: s, network: network})
	})
}

// stalledCall sends these bytes as the administrator, and then stays silent. The client takes 1 KiB of the replies before
// the test reads them. stalledCall returns when the server waits. The function waits for the headers of the
// reply, and returns nil if the call has failed before them.
func (n *node) stalledCall(t *testing.T, path string, requests ...[]byte) func() *http.Response {
	t.Helper()
	transport := &http.Transport{DialContext: n.network.Dial, Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 1 << 10}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	body, sender := io.Pipe()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, n.HTTPURL()+path, body)
	require.NoError(t, err)
	r.Header.Set("Content-Type", rpc.ContentType)
	r.SetBasicAuth("admin", "changeit")
	t.Cleanup(func() { _ = sender.CloseWithError(context.Canceled) })
	replied := make(chan *http.Response, 1)
	go func() {
		reply, _ := transport.RoundTrip(r) //nolint:bodyclose // the end of the test closes it
		replied <- reply
	}()
	for _, b := range requests {
		_, _ = sender.Write(b) // the server may have ended the call
		synctest.Wait()
	}
	return func() *http.Response { return <-replied }
}

// framed returns a message with its head, and so many more bytes in an unknown field.
func framed(t *testing.T, m proto.Message, padding int) []byte {
	t.Helper()
	b, err := rpc.AppendMessage(nil, m)
	require.NoError(t, err)
	return rpc.EndMessage(protowire.AppendBytes(protowire.AppendTag(b, 99, protowire.BytesType), make([]byte, padding)), 0)
}

// hasAllMemory reports whether another client could have the whole memory of the HTTP port now.
func (n *node) hasAllMemory() bool {
	all, ok := n.memory.Begin(held.Limit, nil)
	all.End()
	return ok
}

func writeOptions(stream string) *rpcpb.WriteOptions {
	return &rpcpb.WriteOptions{Stream: &rpcpb.StreamName{Name: []byte(stream)}, Expected: &rpcpb.WriteOptions_Any{}}
}

func TestOpenCallsDoNotKeepTheMemoryOfOldRequests(t *testing.T) {
	long := strings.Repeat("a", 10<<10) // a reply with this name waits for the client
	record := &rpcpb.SeveralRecord{Stream: long, Schema: &rpcpb.SeveralRecord_Schema{Format: rpcpb.SeveralRecord_Json, Name: "t"}}
	for path, requests := range map[string][][]byte{
		"/event_store.client.monitoring.Monitoring/Stats": {framed(t, &rpcpb.NodeStatsRequest{}, largeBytes)},
		"/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords": {
			framed(t, &rpcpb.SeveralRequest{Records: []*rpcpb.SeveralRecord{record}}, largeBytes),
		},
		grpcStreams + "BatchAppend": {
			framed(t, &rpcpb.BatchRequest{Id: rpc.NewUUID(uuid.New()), Options: writeOptions(long), Final: true}, 0),
			framed(t, &rpcpb.BatchRequest{}, largeBytes), // it is not valid, so no more requests are read
		},
	} {
		with261(t, func(t *testing.T, n *node) {
			n.stalledCall(t, path, requests...) //nolint:bodyclose // the end of the test closes it
			require.True(t, n.hasAllMemory(), path)
		})
	}
}

func TestIdleRequestsEndWhenMemoryIsShort(t *testing.T) {
	options := framed(t, &rpcpb.WriteRequest{Content: &rpcpb.WriteRequest_Options{Options: writeOptions("a")}}, 0)
	event := framed(t, &rpcpb.WriteRequest{Content: &rpcpb.WriteRequest_Event{Event: &rpcpb.ProposedEvent{
		Id: rpc.NewUUID(uuid.New()), System: map[string]string{"type": "t", "content-type": ""}, Data: make([]byte, largeBytes),
	}}}, 0)
	for _, sent := range []int{len(event) / 2, len(event)} {
		with261(t, func(t *testing.T, n *node) {
			ended := n.stalledCall(t, grpcStreams+"Append", options, event[:sent]) //nolint:bodyclose // the end of the test closes it
			require.False(t, n.hasAllMemory(), "the client is not idle yet")
			time.Sleep(held.IdleAfter)
			require.True(t, n.hasAllMemory())
			startedAt := time.Now()
			ended() //nolint:bodyclose // the end of the test closes it
			require.Zero(t, time.Since(startedAt), "the append has to end at once")
			info, err := n.core.View().Info("a")
			require.NoError(t, err)
			require.False(t, info.Exists())
		})
	}
}

func TestIdleRepliesEndWhenMemoryIsShort(t *testing.T) {
	with261(t, func(t *testing.T, n *node) {
		_, err := n.core.WriteEvent("a", core.ExpectAny, messages.NewEvent{Type: "t", Data: make([]byte, largeBytes)})
		require.NoError(t, err)
		var read rpcpb.ReadRequest
		require.NoError(t, prototext.Unmarshal([]byte(`options{stream{name{name:"a"} start{}} subscribe{} no_filter{} ids{}}`), &read))
		reply := n.stalledCall(t, grpcStreams+"Read", framed(t, &read, 0))() //nolint:bodyclose // the end of the test closes it
		require.False(t, n.hasAllMemory(), "the client is not idle yet")
		time.Sleep(held.IdleAfter)
		require.True(t, n.hasAllMemory())
		_, err = io.ReadAll(reply.Body)
		require.ErrorContains(t, err, "INTERNAL_ERROR")
	})
}
