package grpcapi_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server"
)

const streamsService = "event_store.client.streams.Streams/"

// streamsClient calls the service Streams. Its methods take the options of requests in the text format of protobuf.
type streamsClient struct{ *client }

// withStreams runs a test in virtual time.
func withStreams(t *testing.T, cfg server.Config, test func(t *testing.T, c streamsClient)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, streamsClient{start(t, cfg)}) })
}

func (c streamsClient) overTCP() *eventstore.Client {
	c.t.Helper()
	tcp, err := eventstore.Connect(c.t.Context(), c.server.AdminURL(), eventstore.WithDialer(c.network.Dial))
	require.NoError(c.t, err)
	c.t.Cleanup(func() { require.NoError(c.t, tcp.Close()) })
	return tcp
}

func (c streamsClient) options(stream, expected string) *rpcpb.WriteOptions {
	c.t.Helper()
	o := &rpcpb.WriteOptions{}
	require.NoError(c.t, prototext.Unmarshal(fmt.Appendf(nil, "stream{name:%q} %s", stream, expected), o))
	return o
}

// proposed returns n new events.
func proposed(n int, eventType, data string) []*rpcpb.ProposedEvent {
	events := make([]*rpcpb.ProposedEvent, n)
	for i := range events {
		system := map[string]string{"type": eventType, "content-type": "application/json"}
		events[i] = &rpcpb.ProposedEvent{Id: rpc.NewUUID(uuid.New()), System: system, Data: []byte(data)}
	}
	return events
}

func (c streamsClient) writeRequests(stream, expected string, events []*rpcpb.ProposedEvent) []proto.Message {
	requests := []proto.Message{&rpcpb.WriteRequest{Content: &rpcpb.WriteRequest_Options{Options: c.options(stream, expected)}}}
	for _, e := range events {
		requests = append(requests, &rpcpb.WriteRequest{Content: &rpcpb.WriteRequest_Event{Event: e}})
	}
	return requests
}

func (c streamsClient) tryAppend(stream, expected string, events []*rpcpb.ProposedEvent) (*rpcpb.WriteReply, ending) {
	reply := &rpcpb.WriteReply{}
	return reply, c.call(streamsService+"Append", reply, c.writeRequests(stream, expected, events)...)
}

// write appends events, and returns the position of the last one.
func (c streamsClient) write(stream string, events []*rpcpb.ProposedEvent) uint64 {
	c.t.Helper()
	reply, end := c.tryAppend(stream, "any{}", events)
	require.NotNil(c.t, reply.GetWritten().GetPosition(), end)
	return reply.GetWritten().GetPosition().GetCommit()
}

// fill appends n small events.
func (c streamsClient) fill(stream string, n int) uint64 {
	c.t.Helper()
	return c.write(stream, proposed(n, "t", "{}"))
}

// remove calls Delete or Tombstone.
func (c streamsClient) remove(method, stream string) ending {
	return c.call(streamsService+method, nil, c.writeRequests(stream, "any{}", nil)...)
}

// part returns a request of BatchAppend. Without a stream it has no options.
func (c streamsClient) part(id uuid.UUID, stream, expected string, final bool, events []*rpcpb.ProposedEvent) *rpcpb.BatchRequest {
	m := &rpcpb.BatchRequest{Id: rpc.NewUUID(id), Events: events, Final: final}
	if stream != "" {
		m.Options = c.options(stream, expected)
	}
	return m
}

// readCall is a call of Read.
type readCall struct {
	*openCall
	last *rpcpb.ReadReply
}

func (c streamsClient) read(format string, args ...any) *readCall {
	c.t.Helper()
	text := fmt.Sprintf(format, args...) + " ids{halves{}} control{compatibility:1}"
	if !strings.Contains(text, "filter{") {
		text += " no_filter{}"
	}
	o := &rpcpb.ReadRequest_Options{}
	require.NoError(c.t, prototext.Unmarshal([]byte(text), o))
	call := c.open(streamsService+"Read", &rpcpb.ReadRequest{Options: o})
	call.closeSend()
	return &readCall{openCall: call}
}

// next describes the next reply, or the end of the call.
func (r *readCall) next() string {
	r.t.Helper()
	r.last = &rpcpb.ReadReply{}
	if !r.receive(r.last) {
		return fmt.Sprint("status=", r.status().code)
	}
	switch m := r.last.GetContent().(type) {
	case *rpcpb.ReadReply_Event:
		return fmt.Sprintf("%d@%s", m.Event.GetEvent().GetNumber(), m.Event.GetEvent().GetStream().GetName())
	case *rpcpb.ReadReply_FirstNumber:
		return fmt.Sprint("first=", m.FirstNumber)
	case *rpcpb.ReadReply_LastNumber:
		return fmt.Sprint("last=", m.LastNumber)
	}
	m := r.last.ProtoReflect()
	return string(m.WhichOneof(m.Descriptor().Oneofs().Get(0)).Name())
}

// expect checks the next replies. Spaces separate their descriptions.
func (r *readCall) expect(replies string) *readCall {
	r.t.Helper()
	for i, want := range strings.Fields(replies) {
		require.Equal(r.t, want, r.next(), "reply %d", i)
	}
	return r
}

// numbered describes the events of a stream from one number to another, in either direction.
func numbered(stream string, from, to int) string {
	var b strings.Builder
	for n := from; ; n += min(max(to-from, -1), 1) {
		if _, _ = fmt.Fprintf(&b, " %d@%s ", n, stream); n == to {
			return b.String()
		}
	}
}
