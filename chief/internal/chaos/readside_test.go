package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

const leaseTTL = time.Second

// runReadSides runs the read sides of a node until it is killed.
func runReadSides(ctx context.Context, target, handler string) error {
	client, err := eventstore.Connect(ctx, target)
	if err != nil {
		return err
	}
	conn, err := grpc.NewClient(handler, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	sides, err := readside.New(client, readside.Config{
		Service: "ledger", LeaseTTL: leaseTTL, Sides: []readside.Side{{ID: "books", Handler: readside.RemoteHandler(conn)}},
	})
	if err != nil {
		return err
	}
	return sides.Run(ctx)
}

// books is the read handler. It checks the order of the events, and fails now and then.
type books struct {
	cospb.UnimplementedReadSideHandlerServiceServer
	mu      sync.Mutex
	last    map[string]uint32 // the revision of each entity after which the next call may continue
	highest map[string]uint32
	sender  map[string]string // the address from which the last event of each entity came
	again   int               // events that came more than once
	longest time.Duration
	err     error
}

func (b *books) HandleReadSide(ctx context.Context, r *cospb.HandleReadSideRequest) (*cospb.HandleReadSideResponse, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := ctx.Err(); err != nil { // the node has given up, and later calls may have overtaken this one
		return nil, err
	}
	id, revision := r.GetMeta().GetEntityId(), r.GetMeta().GetRevisionNumber()
	if rand.IntN(100) == 0 { // #nosec G404 -- not a secret
		return nil, errors.New("now and then")
	}
	// A node stands still just before a call, and loses its lease. The next owner sends later events. Then the old call
	// arrives, and then the next one of the new owner. So another sender may continue after any event that has come.
	last := revision
	if from, _ := peer.FromContext(ctx); from.Addr.String() != b.sender[id] {
		b.sender[id], b.last[id] = from.Addr.String(), b.highest[id]
		last = max(revision, b.highest[id])
	}
	if revision > b.last[id]+1 {
		b.err = fmt.Errorf("entity %s: revision %d came after %d", id, revision, b.last[id])
	}
	if revision <= b.highest[id] {
		b.again++
	}
	b.last[id], b.highest[id] = last, max(revision, b.highest[id])
	b.longest = max(b.longest, time.Since(r.GetMeta().GetRevisionDate().AsTime()))
	return &cospb.HandleReadSideResponse{Successful: true}, nil
}

// Three nodes run a read side, and are killed again and again while events are stored. The read handler gets each event at
// least once, and those of an entity in order. The environment variable KILLS is the number of kills.
func TestReadSidesOfKilledNodes(t *testing.T) {
	plan := kills.Make(t, testenv.ByLane(2, 5))
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	handler := &books{last: make(map[string]uint32), highest: make(map[string]uint32), sender: make(map[string]string)}
	server := grpc.NewServer()
	cospb.RegisterReadSideHandlerServiceServer(server, handler)
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	t.Setenv(handlerVariable, listener.Addr().String())
	start := func() *kills.Process { return kills.Start(t, t.Context(), nodeVariable+"="+srv.DirectURL()) }
	nodes := []*kills.Process{start(), start(), start()}
	defer func() {
		for _, n := range nodes {
			n.Kill()
			_ = n.Wait()
		}
	}()

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	stored := make(map[string]uint32)
	var writer sync.WaitGroup
	client := srv.Client(t)
	writer.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			id := fmt.Sprint("account-", i%50)
			if _, err := client.AppendOne(context.WithoutCancel(ctx), "ledger-"+id, eventstore.Any, ledgerEvent(id, stored[id]+1)); err != nil {
				t.Error(err)
				return
			}
			stored[id]++
			time.Sleep(time.Millisecond)
		}
	})
	for range plan.Kills {
		time.Sleep(time.Duration(plan.Random.Int64N(int64(testenv.ByLane(leaseTTL, 2*leaseTTL)))))
		i := plan.Random.IntN(len(nodes))
		nodes[i].Kill()
		_ = nodes[i].Wait()
		nodes[i] = start()
	}
	stop()
	writer.Wait()
	isDone := func() bool {
		handler.mu.Lock()
		defer handler.mu.Unlock()
		for id, revision := range stored {
			if handler.highest[id] != revision {
				return false
			}
		}
		return true
	}
	for deadline := time.Now().Add(time.Minute); !isDone() && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
	}
	handler.mu.Lock() // the nodes still run
	defer handler.mu.Unlock()
	require.Equal(t, stored, handler.highest)
	require.NoError(t, handler.err)
	total := uint32(0)
	for _, revision := range stored {
		total += revision
	}
	t.Logf("%d events, %d of them came again, the longest time from an event to its handler was %v with leases of %v",
		total, handler.again, handler.longest, leaseTTL)
}

func ledgerEvent(id string, revision uint32) eventstore.EventData {
	data, err := proto.Marshal(&chiefpb.StoredEvent{
		Event: &anypb.Any{TypeUrl: "a/b"}, ResultingState: &anypb.Any{TypeUrl: "a/b"}, Format: 1,
		Meta: &chiefpb.MetaData{EntityId: id, RevisionNumber: revision, RevisionDate: timestamppb.Now()},
	})
	if err != nil {
		panic(err)
	}
	return eventstore.EventData{Type: "b", Data: data}
}
