package grpcapi_test

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server"
)

// BenchmarkStreams measures the server with a client that decodes nothing. Events have 256 bytes.
func BenchmarkStreams(b *testing.B) {
	s, err := server.Start(server.Config{})
	require.NoError(b, err)
	defer func() { require.NoError(b, s.Close()) }()
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	replies := bufio.NewReaderSize(nil, 64<<10)
	call := func(b *testing.B, method string, requests []byte, want int) {
		b.Helper()
		r, err := http.NewRequestWithContext(b.Context(), http.MethodPost, s.HTTPURL()+"/"+streamsService+method, bytes.NewReader(requests))
		require.NoError(b, err)
		r.Header.Set("Content-Type", rpc.ContentType)
		reply, err := transport.RoundTrip(r)
		require.NoError(b, err)
		defer func() { _ = reply.Body.Close() }()
		replies.Reset(reply.Body)
		var head [rpc.HeadSize]byte
		for ; err == nil; want-- {
			var size int64
			if size, err = rpc.ReadHead(replies, &head); err == nil {
				_, err = replies.Discard(int(size))
			}
		}
		require.Equal(b, []any{io.EOF, -1, "0"}, []any{err, want, reply.Trailer.Get("Grpc-Status")})
	}
	encode := func(to []byte, m proto.Message) []byte {
		to, err := rpc.AppendMessage(to, m)
		require.NoError(b, err)
		return to
	}
	stream := &rpcpb.StreamName{Name: []byte("a")}
	event := proposed(1, "t", strings.Repeat("x", 256))
	id := [16]byte{8: 1}
	var count uint64
	appendAll := func(b *testing.B, n int) {
		b.Helper()
		b.StopTimer()
		var requests []byte
		for range n {
			count++
			binary.BigEndian.PutUint64(id[:], count)
			event[0].Id = rpc.NewUUID(id)
			options := &rpcpb.WriteOptions{Stream: stream, Expected: &rpcpb.WriteOptions_Any{}}
			requests = encode(requests, &rpcpb.BatchRequest{Id: event[0].GetId(), Options: options, Events: event, Final: true})
		}
		b.StartTimer()
		call(b, "BatchAppend", requests, n)
	}
	const long = 10_000
	appendAll(b, long)
	for _, n := range []int{10, long} {
		b.Run("read of "+strconv.Itoa(n), func(b *testing.B) {
			request := encode(nil, &rpcpb.ReadRequest{Options: &rpcpb.ReadRequest_Options{
				Source: &rpcpb.ReadRequest_Options_Stream{Stream: &rpcpb.ReadRequest_Stream{Name: stream, From: &rpcpb.ReadRequest_Stream_Start{}}},
				Extent: &rpcpb.ReadRequest_Options_Count{Count: uint64(n)}, Selection: &rpcpb.ReadRequest_Options_NoFilter{}, Ids: &rpcpb.UUIDForm{},
			}})
			for b.Loop() {
				call(b, "Read", request, n)
			}
		})
	}
	b.Run("batch of "+strconv.Itoa(long), func(b *testing.B) {
		for range b.N {
			appendAll(b, long)
		}
	})
}
