package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// These variables make the program of the test a node. They have the target of the server and, for read sides, the address of
// the read handler.
const (
	nodeVariable    = "CHIEF_TEST_NODE"
	handlerVariable = "CHIEF_TEST_READ_HANDLER"
)

func TestMain(m *testing.M) {
	target := os.Getenv(nodeVariable)
	if target == "" {
		goleak.VerifyTestMain(m)
		return
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // ends with the test
		os.Exit(3)
	}()
	if handler := os.Getenv(handlerVariable); handler != "" {
		fmt.Fprintln(os.Stderr, runReadSides(context.Background(), target, handler))
		os.Exit(1)
	}
	fmt.Fprintln(os.Stderr, serve(context.Background(), target))
	os.Exit(1)
}

// serve runs a node until it is killed. It prints the address of the node.
func serve(ctx context.Context, target string) error {
	client, err := eventstore.Connect(ctx, target)
	if err != nil {
		return err
	}
	service, err := chief.New(client, chief.Config{Service: "ledger", Writer: ledger, KeyWindow: 1000}) //nolint:contextcheck // it runs until Close
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	service.Register(server) //nolint:contextcheck // each request has its own context
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Println(listener.Addr())
	return server.Serve(listener)
}

const (
	workers  = 6
	entities = 3
)

// A ledger has the number of the last command of each worker, and then the number of its events. A command has a worker and
// a number. It leads to two events with the same content.
var ledger = chieftyped.NewWriter(
	func(_ context.Context, command proto.Message, state *structpb.ListValue, _ *chiefpb.MetaData) ([]proto.Message, error) {
		worker, number := entry(command.(*structpb.ListValue))
		if numbers := state.GetValues(); len(numbers) > 0 && int(numbers[worker].GetNumberValue()) >= number {
			return nil, status.Errorf(codes.Internal, "command %d of worker %d is handled twice", number, worker)
		}
		return []proto.Message{command, command}, nil
	},
	func(_ context.Context, event proto.Message, state *structpb.ListValue, _ *chiefpb.MetaData) (*structpb.ListValue, error) {
		for len(state.GetValues()) <= workers {
			state.Values = append(state.Values, structpb.NewNumberValue(0))
		}
		worker, number := entry(event.(*structpb.ListValue))
		state.Values[worker] = structpb.NewNumberValue(float64(number))
		state.Values[workers] = structpb.NewNumberValue(state.Values[workers].GetNumberValue() + 1)
		return state, nil
	},
)

func entry(m *structpb.ListValue) (worker, number int) {
	return int(m.GetValues()[0].GetNumberValue()), int(m.GetValues()[1].GetNumberValue())
}

// node is one of the processes. Its process changes when it is killed.
type node struct {
	*kills.Process
	conn   *grpc.ClientConn
	client atomic.Pointer[chieftyped.Client[*structpb.ListValue]]
}

func (n *node) start(t *testing.T, target string) {
	t.Helper()
	n.Process = kills.Start(t, t.Context(), nodeVariable+"="+target)
	if !n.Lines.Scan() {
		_ = n.Wait()
		t.Fatalf("the node has ended:\n%s", &n.Stderr)
	}
	var err error
	n.conn, err = grpc.NewClient(n.Lines.Text(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	n.client.Store(chieftyped.NewClient[*structpb.ListValue](n.conn))
}

func (n *node) kill() {
	n.Kill()
	_ = n.Wait()
	_ = n.conn.Close()
}

// Two nodes serve the same entities, and are killed again and again. The workers repeat a command at the other node, with the
// same idempotency key, until they get an answer. Each command is stored once, with all its events. No answer comes from a
// state that was outdated when the command was sent first. The environment variable KILLS is the number of kills.
func TestKilledNodes(t *testing.T) {
	plan := kills.Make(t, testenv.ByLane(3, 5))
	srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	var nodes [2]*node
	for i := range nodes {
		nodes[i] = new(node)
		nodes[i].start(t, srv.DirectURL())
	}
	defer func() {
		for _, n := range nodes {
			n.kill()
		}
	}()

	var (
		newest            [entities]atomic.Uint32 // the highest revision that a worker has seen
		answers, repeated atomic.Int64
		sent              [workers]int // how many commands have got an answer
	)
	answered := make(chan struct{}, 1) // workers send after an answer, unless the test is still busy with an earlier one
	// ask sends one request, and checks the answer. before is the newest revision before the first try.
	ask := func(n *node, entity int, before uint32, command *structpb.ListValue) error {
		id, client := fmt.Sprint(entity), n.client.Load()
		var state *structpb.ListValue
		var meta *chiefpb.MetaData
		var err error
		if command == nil {
			state, meta, err = client.GetState(t.Context(), id)
		} else {
			worker, number := entry(command)
			ctx := metadata.AppendToOutgoingContext(t.Context(), chief.IdempotencyKeyHeader, fmt.Sprintf("%d-%d", worker, number))
			state, meta, err = client.ProcessCommand(ctx, id, command)
		}
		if err != nil {
			return err
		}
		revision := meta.GetRevisionNumber()
		if revision < before {
			return fmt.Errorf("the answer has revision %d, and %d was there before the request", revision, before)
		}
		if revision > 0 && uint32(state.GetValues()[workers].GetNumberValue()) != revision {
			return fmt.Errorf("the state of revision %d is %v", revision, state)
		}
		if command != nil {
			if worker, number := entry(command); int(state.GetValues()[worker].GetNumberValue()) != number {
				return fmt.Errorf("the state after command %d of worker %d is %v", number, worker, state)
			}
		}
		for r := newest[entity].Load(); r < revision && !newest[entity].CompareAndSwap(r, revision); {
			r = newest[entity].Load()
		}
		answers.Add(1)
		select {
		case answered <- struct{}{}:
		default:
		}
		return nil
	}

	ctx, stop := context.WithCancelCause(t.Context())
	defer stop(nil)
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() {
			for number := 1; ctx.Err() == nil; number++ {
				command := &structpb.ListValue{Values: []*structpb.Value{structpb.NewNumberValue(float64(worker)), structpb.NewNumberValue(float64(number))}}
				for i, message := range []*structpb.ListValue{command, nil} {
					entity := number % entities
					before := newest[entity].Load()
					for try := number + i; ; try++ {
						err := ask(nodes[try%2], entity, before, message)
						if err == nil {
							break
						}
						code := status.Code(err) // node.kill makes it Canceled
						if code != codes.Unavailable && code != codes.Canceled && code != codes.DeadlineExceeded || t.Context().Err() != nil {
							stop(fmt.Errorf("worker %d, command %d: %w", worker, number, err))
							return
						}
						repeated.Add(1)
					}
				}
				sent[worker] = number
			}
		})
	}
	for range plan.Kills {
		// Kill after some answers, so that the nodes are always under load.
		for enough := answers.Load() + 20 + plan.Random.Int64N(300); answers.Load() < enough && ctx.Err() == nil; {
			select {
			case <-answered:
			case <-ctx.Done():
			}
		}
		n := nodes[plan.Random.IntN(2)]
		n.kill()
		n.start(t, srv.DirectURL())
	}
	stop(errDone)
	running.Wait()
	require.ErrorIs(t, context.Cause(ctx), errDone)

	// In the streams, the commands of a worker follow each other, each with its two events.
	client := srv.Client(t)
	var stored [workers]int
	for entity := range entities {
		last, half := [workers]int{}, 0
		for e, err := range client.ReadStream(t.Context(), fmt.Sprint("ledger-", entity), eventstore.Start) {
			require.NoError(t, err)
			var record chiefpb.StoredEvent
			require.NoError(t, proto.Unmarshal(e.Event.Data, &record))
			var event structpb.ListValue
			require.NoError(t, record.GetEvent().UnmarshalTo(&event))
			worker, number := entry(&event)
			if e.Event.Number%2 == 0 {
				require.Greater(t, number, last[worker], "stored once")
				last[worker], half = number, worker
				stored[worker]++
				continue
			}
			require.Equal(t, half, worker, "stored together")
			require.Equal(t, last[worker], number, "stored together")
		}
	}
	require.Equal(t, sent, stored, "no command is lost")
	t.Logf("%d answers, %d requests were repeated", answers.Load(), repeated.Load())
}

var errDone = errors.New("all kills are done")
