package grpcapi_test

import (
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server"
)

func TestFrom24104MetadataAndTypesCountTowardAnAppend(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]error{"23.10": nil, "24.10.3": nil, "24.10.4": eventstore.ErrTooLarge, "24.10": eventstore.ErrTooLarge} {
		dialect, err := server.ParseDialect(version)
		require.NoError(t, err)
		dialect.TLS = false
		withStreams(t, server.Config{Dialect: dialect}, func(t *testing.T, c streamsClient) {
			target := strings.Replace(c.server.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
			client, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(c.network.Dial))
			require.NoError(t, err)
			defer func() { require.NoError(t, client.Close()) }()
			e := eventstore.EventData{Type: "four", Data: make([]byte, 1<<20-8-10), Metadata: make([]byte, 10)}
			_, err = client.AppendOne(t.Context(), "a", eventstore.Any, e)
			require.NoError(t, err, version)
			e.Metadata = make([]byte, 11)
			_, err = client.AppendOne(t.Context(), "a", eventstore.Any, e)
			require.ErrorIs(t, err, want, version)
		})
	}
}

func TestMaxAppendSizeCountsTheDataOverGRPC(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{100, 2 << 20} {
		withStreams(t, server.Config{MaxAppendSize: limit}, func(t *testing.T, c streamsClient) {
			c.write("a", proposed(2, "t", strings.Repeat("x", limit/2)))
			large := proposed(2, "t", strings.Repeat("x", limit/2+1))
			_, end := c.tryAppend("a", "any{}", large)
			require.Equal(t, "maximum-append-size-exceeded", end.trailers.Get("Exception"))
			require.Equal(t, strconv.Itoa(limit), end.trailers.Get("Maximum-Append-Size"))
			o := c.open(streamsService+"BatchAppend", c.part(uuid.New(), "a", "any{}", true, large))
			require.Equal(t, "a MaximumAppendSizeExceeded", nextBatchReply(o))
			_, err := c.overTCP().AppendOne(t.Context(), "a", 1, eventstore.EventData{Type: "t", Data: make([]byte, limit+1)})
			require.NoError(t, err, "TCP has no such limit")
		})
	}
}

func TestLimitsOfAnAppendIn261(t *testing.T) {
	t.Parallel()
	cfg := server.Config{Dialect: server.Dialect261(), MaxAppendSize: 100, MaxAppendEventSize: 50, EnableAtomPubOverHTTP: true}
	withStreams(t, cfg, func(t *testing.T, c streamsClient) {
		c.write("a", proposed(2, "t", strings.Repeat("x", 48))) // a character of the type counts twice
		for _, rejected := range []struct {
			events, size     int
			exception, batch string
		}{
			{1, 49, "maximum-append-event-size-exceeded", "a MaximumAppendEventSizeExceeded"},
			{3, 32, "maximum-append-size-exceeded", "a MaximumAppendSizeExceeded"},
		} {
			events := proposed(rejected.events, "t", strings.Repeat("x", rejected.size))
			_, end := c.tryAppend("a", "any{}", events)
			require.Equal(t, rejected.exception, end.trailers.Get("Exception"))
			require.Equal(t, rejected.batch, nextBatchReply(c.open(streamsService+"BatchAppend", c.part(uuid.New(), "a", "any{}", true, events))))
		}

		records := func(size int, streams ...string) *rpcpb.SeveralRequest {
			m := recordsFor(streams...)
			for _, r := range m.GetRecords() {
				r.Data = make([]byte, size)
			}
			return m
		}
		c.expect(rpc.OK, appendRecords, &rpcpb.SeveralReply{}, records(49, "b", "c"))
		var record rpcpb.RecordTooLarge
		require.Equal(t, "APPEND_RECORD_SIZE_EXCEEDED", c.expect(rpc.InvalidArgument, appendRecords, nil, records(50, "a")).reason(t, &record))
		require.Equal(t, []int32{51, 50}, []int32{record.GetSize(), record.GetLimit()})
		var all rpcpb.SeveralTooLarge
		require.Equal(t, "APPEND_TRANSACTION_SIZE_EXCEEDED", c.expect(rpc.Aborted, appendRecords, nil, records(33, "a", "b", "c")).reason(t, &all))
		require.Equal(t, []int32{102, 100}, []int32{all.GetSize(), all.GetLimit()})

		post, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.url+"/streams/a", strings.NewReader(strings.Repeat("x", 51)))
		require.NoError(t, err)
		post.Header = http.Header{"Content-Type": {"application/octet-stream"}, "Es-Eventtype": {"t"}, "Es-Eventid": {uuid.NewString()}}
		post.SetBasicAuth("admin", "changeit")
		response, err := c.transport.RoundTrip(post)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, http.StatusRequestEntityTooLarge, response.StatusCode)
		c.read(`stream{name{name:"a"} start{}} count:9`).expect("0@a 1@a last=1 status=0")
	})
	cfg.MaxAppendEventSize = 0
	withStreams(t, cfg, func(t *testing.T, c streamsClient) {
		_, end := c.tryAppend("a", "any{}", proposed(1, "t", strings.Repeat("x", 99)))
		require.Equal(t, "100", end.trailers.Get("Maximum-Append-Event-Size"))
	})
}

func TestLimitsThatARealServerRejects(t *testing.T) {
	t.Parallel()
	kurrent := server.Dialect261()
	kurrent.TLS = false
	for _, cfg := range []server.Config{
		{MaxAppendSize: -1},
		{MaxAppendSize: 16 << 20},
		{MaxAppendEventSize: 1},
		{Dialect: kurrent, MaxAppendSize: 256<<20 + 1},
		{Dialect: kurrent, MaxAppendEventSize: 16<<20 + 1},
		{Dialect: kurrent, MaxAppendSize: 9, MaxAppendEventSize: 10},
	} {
		_, err := server.Start(cfg)
		require.ErrorContains(t, err, "Config.MaxAppend")
		_, err = server.StartCluster(3, cfg)
		require.ErrorContains(t, err, "Config.MaxAppend")
	}
}
