package readside_test

import (
	"bytes"
	"context"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/chief/readside"
)

func TestShardOf(t *testing.T) {
	for i, want := range []int{5, 4, 3, 2, 1, 0, 8, 7, 6, 5} { // the values of Chief of State for 9 shards
		require.Equal(t, want, readside.ShardOf("test-id-"+string(rune('0'+i)), 9))
	}
	require.Equal(t, 2, readside.ShardOf("polygenelubricants", 9), "its hash is the smallest number, which has no positive one")
	require.Equal(t, 3, readside.ShardOf("\U0001F600", 16), "Java counts two characters")
}

// Each event comes once and in order, also after a restart. Events of other services, links and deleted entities do not
// matter.
func TestDelivery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		all := ids(20)
		events(t, client, 3, all...)
		_, err := client.Delete(t.Context(), "bank-ann-7", 2)
		require.NoError(t, err)
		var got received
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}}
		p := start(t, client, cfg)
		for _, id := range all {
			got.until(t, id, 1, 2, 3)
		}
		p.stop()
		events(t, client, 1, all[:3]...)
		start(t, client, cfg)
		events(t, client, 1, all[:3]...)
		for _, id := range all[:3] {
			got.until(t, id, 1, 2, 3, 4, 5)
		}
		time.Sleep(100 * time.Millisecond)
		for _, id := range all[3:] {
			require.Equal(t, []uint32{1, 2, 3}, got.of(id))
		}
	})
}

// While the read handler cannot be reached, and while a circuit breaker makes no calls, the events wait, also with a policy
// that skips them.
func TestWithBreaker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 5, "ann")
		var calls atomic.Int64
		var got received
		handler := func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
			if calls.Add(1) <= 2 {
				return status.Error(codes.Unavailable, "not reachable")
			}
			return got.handle(ctx, r)
		}
		start(t, client, readside.Config{Sides: []readside.Side{{
			ID: "accounts", Handler: readside.WithBreaker(handler, chief.BreakerConfig{Failures: 2, Reset: 500 * time.Millisecond}), OnFailure: readside.Skip,
		}}})
		got.until(t, "ann", 1, 2, 3, 4, 5)
		require.Equal(t, int64(7), calls.Load())
	})
}

// application is a read handler for Chief of State.
type application struct {
	cospb.UnimplementedReadSideHandlerServiceServer
	handle func(context.Context, *cospb.HandleReadSideRequest) (*cospb.HandleReadSideResponse, error)
}

func (a application) HandleReadSide(ctx context.Context, r *cospb.HandleReadSideRequest) (*cospb.HandleReadSideResponse, error) {
	return a.handle(ctx, r)
}

func TestRemoteHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 1, "ann")
		type call struct {
			*cospb.HandleReadSideRequest
			headers metadata.MD
		}
		calls := make(chan call, 10)
		results := make(chan *cospb.HandleReadSideResponse, 2)
		results <- &cospb.HandleReadSideResponse{} // not successful
		results <- &cospb.HandleReadSideResponse{Successful: true}
		conn := serve(t, func(s *grpc.Server) {
			cospb.RegisterReadSideHandlerServiceServer(s, application{handle: func(ctx context.Context, r *cospb.HandleReadSideRequest) (*cospb.HandleReadSideResponse, error) {
				headers, _ := metadata.FromIncomingContext(ctx)
				calls <- call{r, headers}
				return <-results, nil
			}})
		})
		start(t, client, readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: readside.RemoteHandler(conn)}}})
		for range 2 {
			select {
			case r := <-calls:
				require.Equal(t, "accounts", r.GetReadSideId())
				require.Equal(t, "ann", r.GetMeta().GetEntityId())
				require.Equal(t, uint32(1), r.GetMeta().GetRevisionNumber())
				require.Equal(t, "type.googleapis.com/google.protobuf.UInt32Value", r.GetEvent().GetTypeUrl())
				require.Equal(t, r.GetEvent().GetValue(), r.GetState().GetValue())
				require.Equal(t, []string{"ann"}, r.headers["x-cos-entity-id"])
				require.Equal(t, []string{strconv.Itoa(readside.ShardOf("ann", 16))}, r.headers["x-cos-event-tag"])
			case <-time.After(waitTimeout):
				t.Fatal("no event")
			}
		}
	})
}

func TestDeletedStreamsGetTheirLimitsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var got received
		start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		events(t, client, 1, "ann")
		got.until(t, "ann", 1)
		limits := map[string]int64{"bank~readside~processes": 1000, "bank~readside~accounts~0~0": 10}
		for stream := range limits {
			_, err := client.Delete(t.Context(), stream, eventstore.Any)
			require.NoError(t, err)
		}
		for range 12 {
			events(t, client, 1, "ann")
			time.Sleep(1100 * time.Millisecond) // the checkpoint is saved
		}
		for stream, limit := range limits {
			m, err := client.Metadata(t.Context(), stream)
			require.NoError(t, err)
			require.Equal(t, limit, m.MaxCount, stream)
		}
	})
}

func TestAPanicOfAReadHandlerIsLogged(t *testing.T) {
	for policy, says := range map[readside.Policy]string{
		readside.Retry: "read handler failed", readside.Skip: "read side skipped an event", readside.Stop: "read side shard stopped",
	} {
		synctest.Test(t, func(t *testing.T) {
			var log bytes.Buffer
			client := run(t).Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			events(t, client, 1, "ann")
			p := start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{{
				ID: "accounts", OnFailure: policy, Handler: func(context.Context, *chiefpb.HandleReadSideRequest) error { panic("a mistake") },
			}}})
			time.Sleep(2 * time.Second)
			p.stop()
			require.NoError(t, client.Close())
			require.Contains(t, log.String(), says)
			require.Contains(t, log.String(), "the handler panicked: a mistake")
			require.NotContains(t, log.String(), "listener ", "the worker has logged it")
		})
	}
}
