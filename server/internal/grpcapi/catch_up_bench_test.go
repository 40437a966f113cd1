package grpcapi_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server"
)

// BenchmarkCatchUp measures long reads and subscriptions with a client that decodes nothing. The log has 100,000 events
// of 256 bytes, and each hundredth is in the category "ab".
func BenchmarkCatchUp(b *testing.B) {
	const events = 100_000
	filter := func(prefix string) string {
		return fmt.Sprintf("all{start{}} filter{streams{prefixes:%q} max:32 multiplier:1}", prefix)
	}
	sources := []struct {
		name, options string
		events        int
	}{
		{"stream", `stream{name{name:"a-1"} start{}} no_filter{}`, events / 100 * 99},
		{"all", "all{start{}} no_filter{}", events},
		{"filter for all", filter("a"), events},
		{"filter for 1%", filter("ab-"), events / 100},
		{"index for 99%", filter("$idx-ce-a"), events / 100 * 99},
		{"index for 1%", filter("$idx-ce-ab"), events / 100},
	}
	for _, storage := range []string{"memory", "disk"} {
		b.Run(storage, func(b *testing.B) {
			cfg := server.Config{Dialect: server.Dialect261(), NoAuth: true}
			if cfg.Dialect.TLS = false; storage == "disk" {
				cfg.DB = filepath.Join(b.TempDir(), "db")
			}
			s, err := server.Start(cfg)
			require.NoError(b, err)
			defer func() { require.NoError(b, s.Close()) }()
			fillForCatchUp(b, s, events)
			for _, source := range sources {
				b.Run("read "+source.name, func(b *testing.B) {
					catchUp(b, s, fmt.Sprintf("%s count:%d", source.options, int64(math.MaxInt64)), source.events)
				})
				b.Run("subscribe "+source.name, func(b *testing.B) { catchUp(b, s, source.options+" subscribe{}", source.events) })
			}
		})
	}
}

func fillForCatchUp(b *testing.B, s *server.Server, events int) {
	b.Helper()
	c, err := eventstore.Connect(b.Context(), s.AdminURL())
	require.NoError(b, err)
	defer func() { require.NoError(b, c.Close()) }()
	batch := make([]eventstore.EventData, 100)
	for i := range batch {
		batch[i] = eventstore.EventData{Type: "t", Data: make([]byte, 256)}
	}
	for range events / 100 {
		_, err = c.Append(b.Context(), "a-1", eventstore.Any, batch[:99])
		require.NoError(b, err)
		_, err = c.Append(b.Context(), "ab-1", eventstore.Any, batch[99:])
		require.NoError(b, err)
	}
}

// catchUp makes a call in each round, and ends it when it has so many events.
func catchUp(b *testing.B, s *server.Server, options string, events int) {
	b.Helper()
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	o := &rpcpb.ReadRequest_Options{}
	require.NoError(b, prototext.Unmarshal([]byte(options+" ids{halves{}}"), o))
	request, err := rpc.AppendMessage(nil, &rpcpb.ReadRequest{Options: o})
	require.NoError(b, err)
	replies := bufio.NewReaderSize(nil, 64<<10)
	b.ReportAllocs()
	for b.Loop() {
		ctx, cancel := context.WithCancel(b.Context())
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.HTTPURL()+"/"+streamsService+"Read", bytes.NewReader(request))
		require.NoError(b, err)
		r.Header.Set("Content-Type", rpc.ContentType)
		reply, err := transport.RoundTrip(r)
		require.NoError(b, err)
		replies.Reset(reply.Body)
		for left := events; left > 0; {
			const eventTag = 1<<3 | 2
			head, err := replies.Peek(rpc.HeadSize + 1)
			if err != nil {
				b.Fatal(err)
			}
			if head[rpc.HeadSize] == eventTag {
				left--
			}
			_, _ = replies.Discard(rpc.HeadSize + int(binary.BigEndian.Uint32(head[1:]))) // the next Peek has the error
		}
		cancel()
		_ = reply.Body.Close()
	}
}
