package conformance_test

import (
	"bytes"
	"io"
	"math"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	connection "github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Up to 26.0, a lookup in an index takes 2,000 entries from its file and then skips to those in memory. A server moves
// its entries to the file when it has 50,000, so with 2,000 more the test needs no restart.
func TestGapsInIndexes(t *testing.T) {
	if testenv.TCP.Get() != "" {
		testGapsInIndexes(t)
		return
	}
	for _, dialect := range testenv.ByLane([]string{"26.0"}, []string{"26.0", "26.1"}) {
		t.Run(dialect, testGapsInIndexes)
	}
}

func testGapsInIndexes(t *testing.T) {
	if !sinceVersion(t, "26.0", 25, 1) {
		skipUntested(t, "the server has no secondary indexes")
	}
	ctx, srv := t.Context(), serve(t)
	client, err := eventstore.Connect(ctx, srv.GRPCURL(), eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	defer func() { _ = client.Close() }()
	category := "gaps" + strings.ReplaceAll(uuid.NewString(), "-", "")
	written := 0
	write := func(n int) {
		_, err := client.Append(ctx, category+"-1", eventstore.Any, numbered(written, n))
		require.NoError(t, err)
		written += n
	}
	for range 26 {
		write(2000)
	}

	// There is no gap while the memory is empty, which can be so after only one of two events.
	hasGap := false
	for range 2 {
		write(1)
		require.Eventually(t, func() bool {
			last := readIndex(t, srv, "$idx-all", true, 1)
			return len(last) == 1 && last[0] == uint64(written-1)
		}, 5*time.Minute, 10*time.Millisecond, "the last entry of $idx-all says where indexing ends")
		hasGap = len(readIndex(t, srv, "$idx-ce-"+category, false, math.MaxInt32)) < written
		if hasGap {
			break
		}
	}
	require.Equal(t, !since(t, "26.1"), hasGap)

	read := 0
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.Category(category)) {
		if err != nil || e.Event.Number != int64(read) {
			require.NoError(t, err)
			isNumbered(t, read, e)
		}
		read++
	}
	require.Equal(t, written, read, "a Category has all events")
}

// readIndex returns the event numbers in an index, from its start or its end. It makes the gRPC call itself, because the client
// refuses to read an index that has gaps.
func readIndex(t *testing.T, srv *eventstoretest.Server, name string, backward bool, count uint64) (numbers []uint64) {
	t.Helper()
	from := &rpcpb.ReadRequest_All{From: &rpcpb.ReadRequest_All_Start{}}
	if backward {
		from.From = &rpcpb.ReadRequest_All_End{}
	}
	filter := &rpcpb.Filter{
		Subject: &rpcpb.Filter_Streams{Streams: &rpcpb.Filter_Expression{Prefixes: []string{name}}}, Window: &rpcpb.Filter_Max{Max: 32}, Multiplier: 1,
	}
	body, err := rpc.AppendMessage(nil, &rpcpb.ReadRequest{Options: &rpcpb.ReadRequest_Options{
		Source: &rpcpb.ReadRequest_Options_All{All: from}, Backward: backward, Ids: &rpcpb.UUIDForm{Form: &rpcpb.UUIDForm_Halves{}},
		Extent: &rpcpb.ReadRequest_Options_Count{Count: count}, Selection: &rpcpb.ReadRequest_Options_Filter{Filter: filter},
	}})
	require.NoError(t, err)
	replies := callGRPC(t, srv, "/event_store.client.streams.Streams/Read", body)
	for len(replies) > 0 {
		size, err := rpc.ReadHead(bytes.NewReader(replies), new([rpc.HeadSize]byte))
		require.NoError(t, err)
		var reply rpcpb.ReadReply
		require.NoError(t, proto.Unmarshal(replies[rpc.HeadSize:][:size], &reply))
		if e := reply.GetEvent(); e != nil {
			numbers = append(numbers, e.GetEvent().GetNumber())
		}
		replies = replies[rpc.HeadSize+size:]
	}
	return numbers
}

// callGRPC makes a call that must succeed, and returns the body of its reply.
func callGRPC(t *testing.T, srv *eventstoretest.Server, method string, body []byte) []byte {
	t.Helper()
	node := srv.DirectURL()
	if !strings.HasPrefix(node, "kurrentdb:") {
		node = srv.GRPCURL()
	}
	parsed, err := connection.Parse(node)
	require.NoError(t, err)
	var settings connection.Options
	parsed.Apply(&settings)
	address, err := url.Parse(node)
	require.NoError(t, err)
	transport := &http.Transport{DialContext: srv.Dial, Protocols: new(http.Protocols)}
	defer transport.CloseIdleConnections()
	transport.Protocols.SetHTTP2(true)
	transport.Protocols.SetUnencryptedHTTP2(true)
	to := url.URL{Scheme: "http", User: address.User, Host: parsed.Addr, Path: method}
	if settings.TargetTLS.On {
		to.Scheme = "https"
		transport.TLSClientConfig, err = settings.TargetTLS.Config()
		require.NoError(t, err)
	}
	request, err := http.NewRequestWithContext(testContext(t), http.MethodPost, to.String(), bytes.NewReader(body))
	require.NoError(t, err)
	request.Header.Set("Content-Type", rpc.ContentType)
	reply, err := (&http.Client{Transport: transport}).Do(request)
	require.NoError(t, err)
	defer func() { _ = reply.Body.Close() }()
	replies, err := io.ReadAll(reply.Body)
	require.NoError(t, err)
	require.Equal(t, rpc.OK, rpc.FinalStatus(reply).Code)
	return replies
}
