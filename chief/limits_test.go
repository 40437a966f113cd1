package chief_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// sizes is a chief.Writer that makes an event of each command. The type of the command is the size of the new state.
type sizes struct{}

func (sizes) HandleCommand(_ context.Context, command, _ *anypb.Any, _ *chiefpb.MetaData) ([]*anypb.Any, error) {
	return []*anypb.Any{command}, nil
}

func (sizes) HandleEvent(_ context.Context, event, _ *anypb.Any, _ *chiefpb.MetaData) (*anypb.Any, error) {
	size, err := strconv.Atoi(event.GetTypeUrl())
	state := &anypb.Any{Value: make([]byte, size)}
	for proto.Size(state) > size {
		state.Value = state.GetValue()[1:]
	}
	return state, err
}

// resize sends a command to sizes.
func (n *node) resize(ctx context.Context, id string, state, event int) error {
	_, err := n.ProcessCommand(ctx, &cospb.ProcessCommandRequest{EntityId: id, Command: &anypb.Any{TypeUrl: strconv.Itoa(state), Value: make([]byte, event)}})
	return err
}

func TestOnlyWhatClientsCanReceiveIsStored(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{Writer: sizes{}, Subscriptions: true, PersistedHeaders: []string{"x-long"}})
	id, subscription := strings.Repeat("😀", 255), strings.Repeat("🙂", 255)
	stream, err := n.Subscribe(t.Context(), &cospb.SubscribeRequest{EntityId: id, SubscriptionId: subscription}, grpc.MaxCallRecvMsgSize(4<<20))
	awaitSubscribed(t, stream, err)

	requireStatus(t, n.resize(t.Context(), id, 3<<20+1, 0), codes.ResourceExhausted, "the new state is 3145729 bytes, which exceeds the limit of 3145728")
	requireStatus(t, n.resize(t.Context(), id, 3<<20, 1000<<10), codes.ResourceExhausted, "an event with its state and metadata is")
	long := metadata.AppendToOutgoingContext(t.Context(), "x-long", strings.Repeat("x", 2000))
	requireStatus(t, n.resize(long, id, 3<<20, 1000<<10-1100), codes.ResourceExhausted, "an event with its state and metadata is")
	require.Empty(t, storedEvents(t, es, "bank-"+id))

	require.NoError(t, n.resize(t.Context(), id, 3<<20, 1000<<10-1100))
	_, err = stream.Recv() // the largest message with a revision
	require.NoError(t, err)
}

func TestAStateAboveTheLimitCanShrink(t *testing.T) {
	es := run(t).Client(t)
	require.NoError(t, start(t, es, chief.Config{Writer: sizes{}}).resize(t.Context(), "7", 1100<<10, 0))
	n := start(t, es, chief.Config{Writer: sizes{}, MaxStateBytes: 100})
	_, err := n.state("7")
	require.NoError(t, err)
	requireStatus(t, n.resize(t.Context(), "7", 1100<<10+1, 0), codes.ResourceExhausted, "the limit of 100")
	for _, size := range []int{1100 << 10, 1050 << 10, 200, 50, 100} {
		require.NoError(t, n.resize(t.Context(), "7", size, 0))
	}
	requireStatus(t, n.resize(t.Context(), "7", 101, 0), codes.ResourceExhausted, "the limit of 100")
}

// held is a chief.Writer that reports each command of the entity "held", and handles it when release is closed.
type held struct {
	chief.Writer
	arrived, release chan struct{}
}

func (h held) HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) ([]*anypb.Any, error) {
	if meta.GetEntityId() == "held" {
		h.arrived <- struct{}{}
		<-h.release
	}
	return h.Writer.HandleCommand(ctx, command, state, meta)
}

func TestWaitingCommandsHaveALimitInBytes(t *testing.T) {
	es, w := run(t).Client(t), held{bank{}, make(chan struct{}), make(chan struct{})}
	n := start(t, es, chief.Config{Writer: w, MaxWaitingBytes: 20_000})
	call, large := serveHTTP(t, n), "1"+strings.Repeat(" ", 300_000)
	first := make(chan error, 1)
	go func() {
		_, err := n.process(t.Context(), "held", large) // alone, a command may be larger than the limit
		first <- err
	}()
	<-w.arrived
	_, err := n.process(t.Context(), "7", "1")
	r := call(http.MethodPost, "/v1/commands/7/process", commandJSON(t, wrapperspb.String(large)))
	_, stateErr := n.state("7")
	close(w.release)
	require.NoError(t, <-first)
	requireStatus(t, err, codes.ResourceExhausted, "the waiting commands are using")
	require.Equal(t, []any{http.StatusTooManyRequests, chief.ReasonNotStored}, []any{r.status, r.Reason})
	requireStatus(t, stateErr, codes.NotFound, "no state")

	require.Equal(t, http.StatusOK, call(http.MethodPost, "/v1/commands/7/process", commandJSON(t, wrapperspb.String(large))).status)
	require.Equal(t, int64(2), balanceOf(n.ok("7", "1").GetState()), "all bytes are free again")
}

// A server closes the connection if it has not read the whole body, and the client then sees only a broken pipe.
func TestASlowClientCanFinishARejectedCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := held{bank{}, make(chan struct{}), make(chan struct{})}
		es := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		service, err := chief.New(es, chief.Config{Service: "bank", Writer: w, MaxWaitingBytes: 1})
		require.NoError(t, err)
		defer func() { require.NoError(t, service.Close()) }()
		l := bufconn.Listen(1 << 10)
		web := &http.Server{Handler: service.HTTPHandler(), ReadHeaderTimeout: time.Minute}
		go func() { _ = web.Serve(l) }()
		defer func() { require.NoError(t, web.Close()) }()
		begin := func(id, body string, size int) net.Conn {
			conn, err := l.DialContext(t.Context())
			require.NoError(t, err)
			_, err = fmt.Fprintf(conn, "POST /v1/commands/%s/process HTTP/1.1\r\nHost: chief\r\nContent-Type: application/json\r\n"+
				"Content-Length: %d\r\n\r\n%s", id, size, body)
			require.NoError(t, err)
			return conn
		}
		body := commandJSON(t, wrapperspb.String("1"))
		begin("held", body, len(body))
		<-w.arrived
		slow := begin("7", "{", 1+5000)
		synctest.Wait()
		close(w.release)
		time.Sleep(10 * time.Second) // longer than a request may take
		_, err = slow.Write(make([]byte, 5000))
		require.NoError(t, err)
		line, err := bufio.NewReader(slow).ReadString('\n')
		require.NoError(t, err)
		require.Contains(t, line, "429")
	})
}

func TestStatesAndSubscribersHaveALimitInBytes(t *testing.T) {
	es, w := run(t).Client(t), held{sizes{}, make(chan struct{}), make(chan struct{})}
	require.NoError(t, start(t, es, chief.Config{Writer: sizes{}}).resize(t.Context(), "held", 60_000, 0))
	n := start(t, es, chief.Config{Writer: w, Subscriptions: true})
	n.service.LimitStatesAndSubscribers(50_000)
	first := make(chan error, 1)
	go func() { first <- n.resize(t.Context(), "held", 60_000, 0) }()
	<-w.arrived
	large, small := n.resize(t.Context(), "7", 20_000, 0), n.resize(t.Context(), "7", 100, 0)
	r := serveHTTP(t, n)(http.MethodGet, "/v1/entities/held/state", "")
	close(w.release)
	require.NoError(t, <-first)
	requireStatus(t, large, codes.ResourceExhausted, "the states of other requests are using")
	require.NoError(t, small)
	require.Equal(t, http.StatusTooManyRequests, r.status)
	require.Len(t, storedEvents(t, es, "bank-7"), 1)

	receive := func(id string, from uint32) error {
		stream, _ := n.subscribe(t.Context(), id, &from)
		_, err := stream.Recv()
		return err
	}
	require.NoError(t, receive("held", 2))
	requireStatus(t, receive("held", 2), codes.ResourceExhausted, "the events for other subscribers are using")
	require.NoError(t, receive("7", 1), "small events are always sent")
}

// Requests that have arrived, such as subscriptions, do not keep others from arriving.
func TestServerOptions(t *testing.T) {
	service := start(t, run(t).Client(t), chief.Config{Subscriptions: true, Timeout: 1000 * time.Hour}).service
	n := newNode(t, serve(t, func(s *grpc.Server) { service.Register(s) }, service.ServerOptions()...), service)
	for range 10 {
		n.subscribe(t.Context(), "7", nil)
		n.ok("7", "1"+strings.Repeat(" ", 100_000))
	}
}

// stalled is the stream of a client that reads only when the test says so.
type stalled struct {
	grpc.ServerStream
	read chan struct{}
}

func (s stalled) SendMsg(m any) error {
	select {
	case <-s.read:
	case <-s.Context().Done():
	}
	return s.ServerStream.SendMsg(m)
}

func TestASubscriberThatStallsKeepsNoSubscriptionAtEventStore(t *testing.T) {
	es, closed, read := run(t), make(chan struct{}, 1), make(chan struct{})
	es.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.UnsubscribeFromStream {
			select {
			case closed <- struct{}{}:
			default:
			}
		}
		return eventstoretest.Pass
	})
	service := start(t, es.Client(t), chief.Config{Subscriptions: true}).service
	stall := func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		return next(server, stalled{stream, read})
	}
	n := newNode(t, serve(t, func(s *grpc.Server) { service.Register(s) }, grpc.StreamInterceptor(stall)), service)
	stream, err := n.SubscribeAll(t.Context(), new(cospb.SubscribeAllRequest))
	awaitSubscribed(t, stream, err)
	n.ok("7", "1 1")
	<-closed
	n.ok("7", "1")
	close(read)
	for revision := range uint32(3) {
		r, err := stream.Recv()
		require.NoError(t, err)
		require.Equal(t, revision+1, r.GetMeta().GetRevisionNumber())
	}
}
