package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/base64"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

type acceptAll struct {
	cospb.UnimplementedReadSideHandlerServiceServer
}

func (acceptAll) HandleReadSide(context.Context, *cospb.HandleReadSideRequest) (*cospb.HandleReadSideResponse, error) {
	return &cospb.HandleReadSideResponse{Successful: true}, nil
}

// BenchmarkDirectory measures the file of chief serve --db with one read side, while 16 clients send commands to 100
// entities. Each event and each state has 8 KiB. It reports the largest size in each quarter of the commands, and the
// slowest command.
func BenchmarkDirectory(b *testing.B) {
	for _, keep := range []string{"0", "10"} {
		b.Run("CHIEF_KEEP_EVENTS="+keep, func(b *testing.B) {
			dir := b.TempDir()
			client := serveDir(b, dir, "CHIEF_KEEP_EVENTS="+keep)
			var (
				sent    atomic.Int64
				clients sync.WaitGroup
				mu      sync.Mutex
				largest [4]int64
				slowest time.Duration
			)
			b.ResetTimer()
			for range 16 {
				clients.Go(func() {
					for i := int(sent.Add(1) - 1); i < b.N; i = int(sent.Add(1) - 1) {
						data := make([]byte, 6<<10)
						_, _ = rand.Read(data)
						command, _ := anypb.New(wrapperspb.String(base64.StdEncoding.EncodeToString(data)))
						start := time.Now()
						if _, err := client.ProcessCommand(b.Context(), &cospb.ProcessCommandRequest{EntityId: strconv.Itoa(i % 100), Command: command}); err != nil {
							b.Error(err)
							return
						}
						took := time.Since(start)
						if file, err := os.Stat(filepath.Join(dir, "eventstore.db")); err == nil {
							mu.Lock()
							largest[4*i/b.N], slowest = max(largest[4*i/b.N], file.Size()), max(slowest, took)
							mu.Unlock()
						}
					}
				})
			}
			clients.Wait()
			for quarter, size := range largest {
				b.ReportMetric(float64(size)/(1<<20), "MiB-in-quarter-"+strconv.Itoa(quarter+1))
			}
			b.ReportMetric(slowest.Seconds(), "s-slowest")
		})
	}
}

// serveDir runs the program with a write handler and a read handler.
func serveDir(b *testing.B, dir, variable string) cospb.ChiefOfStateServiceClient {
	b.Helper()
	listener, err := (&net.ListenConfig{}).Listen(b.Context(), "tcp", "127.0.0.1:0")
	require.NoError(b, err)
	handlers := grpc.NewServer()
	cospb.RegisterWriteSideHandlerServiceServer(handlers, &texts{})
	cospb.RegisterReadSideHandlerServiceServer(handlers, acceptAll{})
	go func() { _ = handlers.Serve(listener) }()
	b.Cleanup(handlers.Stop)
	_, port, err := net.SplitHostPort(listener.Addr().String())
	require.NoError(b, err)
	environ := strings.Fields(variable + ` COS_ADDRESS=127.0.0.1 COS_PORT=0 COS_COMMAND_HANDLER_TIMEOUT=60 LOG_LEVEL=error COS_READ_SIDE_ENABLED=true
		COS_WRITE_SIDE_HOST=127.0.0.1 COS_READ_SIDE_CONFIG__HOST__a=127.0.0.1 COS_WRITE_SIDE_PORT=` + port + " COS_READ_SIDE_CONFIG__PORT__a=" + port)
	out, in := io.Pipe()
	code := make(chan int, 1)
	go func() {
		code <- run(b.Context(), []string{"serve", "--db", dir, "--health", "off"}, process{environ, in, os.Stderr})
		_ = in.Close()
	}()
	b.Cleanup(func() { require.Zero(b, <-code) })
	lines := bufio.NewScanner(out)
	require.True(b, lines.Scan())
	conn, err := grpc.NewClient(lines.Text(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(b, err)
	b.Cleanup(func() { _ = conn.Close() })
	return cospb.NewChiefOfStateServiceClient(conn)
}
