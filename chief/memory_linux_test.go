package chief_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// measuredVariable makes the test the process that is measured. It has the target of the server and the address of the
// write handler.
const measuredVariable = "CHIEF_TEST_MEASURED"

// The service runs in a process of its own, with the default limits. Each load is far above them. The largest resident
// memory of the process must stay below the limit of the manifest.
func TestMemoryAtTheLimits(t *testing.T) {
	testenv.FullLaneOnly(t)
	if target, writeHandler, ok := strings.Cut(os.Getenv(measuredVariable), " "); ok {
		serveMeasured(t, target, writeHandler)
		return
	}
	const entities, callers = 10, 150
	large := &anypb.Any{TypeUrl: "t/large", Value: make([]byte, 3<<20-100)}
	h := &handler{
		command: func(_ context.Context, r *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error) {
			events, _ := strconv.Atoi(r.GetCommand().GetTypeUrl())
			if events == 0 {
				time.Sleep(time.Second) // a slow write handler. No result depends on the time
			}
			response := new(cospb.HandleCommandResponse)
			for range events {
				response.Events = append(response.Events, one)
			}
			return response, nil
		},
		event: func(context.Context, *cospb.HandleEventRequest) (*cospb.HandleEventResponse, error) {
			return &cospb.HandleEventResponse{ResultingState: large}, nil
		},
	}
	writeHandler := listen(t, func(s *grpc.Server) { cospb.RegisterWriteSideHandlerServiceServer(s, h) })
	p := startMeasured(t, run(t).DirectURL()+" "+writeHandler)
	n := newNode(t, dial(t, p.grpc), nil)
	send := func(id string, events int, value []byte) error {
		_, err := n.ProcessCommand(t.Context(), &cospb.ProcessCommandRequest{EntityId: id, Command: &anypb.Any{TypeUrl: strconv.Itoa(events), Value: value}})
		return err
	}
	for i := range entities {
		require.NoError(t, send(strconv.Itoa(i), 1, nil))
	}
	body := commandJSON(t, wrapperspb.Bytes(large.GetValue()))
	loads := []struct {
		name string
		call func(i int) error
	}{
		{"large commands for one entity", func(int) error { return send("new", 0, large.GetValue()) }},
		{"large commands for many entities", func(i int) error { return send(fmt.Sprint("new", i), 0, large.GetValue()) }},
		{"large HTTP bodies", func(i int) error {
			return p.call(t, http.MethodPost, fmt.Sprintf("/v1/commands/new%d/process", i), body)
		}},
		{"commands for large states", func(i int) error { return send(strconv.Itoa(i%entities), 0, nil) }},
		{"commands with the largest append", func(i int) error {
			if i >= 4 {
				return nil
			}
			return send("0"+strings.Repeat("+", i), 21, nil)
		}},
		{"GetState", func(i int) error {
			_, err := n.state(strconv.Itoa(i % entities))
			return err
		}},
		{"states over HTTP", func(i int) error {
			return p.call(t, http.MethodGet, fmt.Sprintf("/v1/entities/%d/state", i%entities), "")
		}},
		{"ListRevisions", func(i int) error {
			_, err := n.history.ListRevisions(t.Context(), &chiefpb.ListRevisionsRequest{EntityId: "0" + strings.Repeat("+", i%4)})
			return err
		}},
		{"subscribers that do not read", func(i int) error {
			stream, err := n.subscriptions.SubscribeAll(t.Context(), &chiefpb.SubscribeAllRequest{Checkpoint: []string{"start", "end"}[i%2]})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		}},
		{"new events for these subscribers", func(i int) error { return send(strconv.Itoa(i%entities), 1, nil) }},
	}
	apply := func(name string, call func(int) error) {
		var calls sync.WaitGroup
		var refused atomic.Int64
		for i := range callers {
			calls.Go(func() {
				if err := call(i); status.Code(err) == codes.ResourceExhausted {
					refused.Add(1)
				} else {
					assert.NoError(t, err, name)
				}
			})
		}
		calls.Wait()
		peak := p.peak(t)
		t.Logf("%s: %d MiB, %d of %d calls refused", name, peak, refused.Load(), callers)
		assert.Less(t, peak, 512, name)
	}
	for _, load := range loads {
		apply(load.name, load.call)
	}
	apply("all kinds at once", func(i int) error { return loads[i%len(loads)].call(i / len(loads)) })
}

// serveMeasured prints the addresses of a service, and runs it until the standard input ends.
func serveMeasured(t *testing.T, target, writeHandler string) {
	t.Helper()
	client, err := eventstore.Connect(t.Context(), target)
	require.NoError(t, err)
	service, err := chief.New(client, chief.Config{
		Service: "bank", Writer: chief.RemoteWriter(dial(t, writeHandler)), Subscriptions: true, Timeout: 5 * time.Minute,
	})
	require.NoError(t, err)
	fmt.Println(listen(t, func(s *grpc.Server) { service.Register(s) }, service.ServerOptions()...), httptest.NewServer(service.HTTPHandler()).URL)
	_, _ = io.Copy(io.Discard, os.Stdin)
}

type measured struct {
	pid        int
	grpc, http string
}

func startMeasured(t *testing.T, addresses string) (p measured) {
	t.Helper()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMemoryAtTheLimits$")
	child.Env, child.Stderr = append(os.Environ(), measuredVariable+"="+addresses, "GOMEMLIMIT=400MiB"), os.Stderr
	_, err := child.StdinPipe()
	require.NoError(t, err)
	out, err := child.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, child.Start())
	t.Cleanup(func() { _ = child.Wait() }) // the end of the context has killed it
	_, err = fmt.Fscanln(bufio.NewReader(out), &p.grpc, &p.http)
	require.NoError(t, err)
	p.pid = child.Process.Pid
	return p
}

// peak returns the largest resident memory since the start, in MiB.
func (p measured) peak(t *testing.T) int {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.pid))
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(text), "VmHWM:")
	var kib int
	_, err = fmt.Sscan(rest, &kib)
	require.NoError(t, err)
	return kib >> 10
}

// call sends an HTTP request. Its error has the code RESOURCE_EXHAUSTED after the status 429.
func (p measured) call(t *testing.T, method, path, body string) error {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, p.http+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode == http.StatusOK {
		return err
	}
	if response.StatusCode == http.StatusTooManyRequests {
		return status.Error(codes.ResourceExhausted, response.Status)
	}
	return status.Error(codes.Unknown, response.Status)
}

// listen starts a gRPC server on a port, and returns its address.
func listen(t *testing.T, register func(*grpc.Server), opts ...grpc.ServerOption) string {
	t.Helper()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := grpc.NewServer(opts...)
	register(s)
	go func() { _ = s.Serve(listener) }()
	t.Cleanup(s.Stop)
	return listener.Addr().String()
}

func dial(t *testing.T, address string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithNoProxy(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	return conn
}
