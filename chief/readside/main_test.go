package readside_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	goleak.VerifyTestMain(m)
}

// waitTimeout is how long the tests wait in virtual time for something that takes a second or two.
const waitTimeout = 30 * time.Second

// run starts an embedded server in memory, for a test in virtual time.
func run(t *testing.T) *eventstoretest.Server {
	t.Helper()
	return eventstoretest.Run(t, eventstoretest.InMemory())
}

func pack(t *testing.T, m proto.Message) *anypb.Any {
	t.Helper()
	packed, err := anypb.New(m)
	require.NoError(t, err)
	return packed
}

// events stores n more events for each entity, as the service bank does. The event and the state are the revision.
func events(t *testing.T, client *eventstore.Client, n int, ids ...string) {
	t.Helper()
	for _, id := range ids {
		stream := "bank-" + id
		last, err := client.LastEvent(t.Context(), stream)
		revision := uint32(0)
		if err == nil {
			revision = uint32(last.Event.Number + 1)
		}
		stored := make([]eventstore.EventData, n)
		for i := range stored {
			revision++
			number := pack(t, wrapperspb.UInt32(revision))
			data, err := proto.Marshal(&chiefpb.StoredEvent{
				Event: number, ResultingState: number, Format: 1, Meta: &chiefpb.MetaData{EntityId: id, RevisionNumber: revision},
			})
			require.NoError(t, err)
			stored[i] = eventstore.EventData{Type: "google.protobuf.UInt32Value", Data: data}
		}
		_, err = client.Append(t.Context(), stream, eventstore.Any, stored)
		require.NoError(t, err)
	}
}

// received is a read handler that remembers the events of each entity.
type received struct {
	mu     sync.Mutex
	events map[string][]uint32 // the revisions, in the order in which they came
	fail   func(name string) error
}

var errRejected = errors.New("the database refuses the event")

// failFor returns a function for received.fail that rejects some events, such as "ann 3".
func failFor(names ...string) func(string) error {
	return func(name string) error {
		if slices.Contains(names, name) {
			return errRejected
		}
		return nil
	}
}

func (r *received) handle(_ context.Context, q *chiefpb.HandleReadSideRequest) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	id, revision := q.GetMeta().GetEntityId(), q.GetMeta().GetRevisionNumber()
	if r.fail != nil {
		if err := r.fail(fmt.Sprint(id, " ", revision)); err != nil {
			return err
		}
	}
	if r.events == nil {
		r.events = make(map[string][]uint32)
	}
	r.events[id] = append(r.events[id], revision)
	return nil
}

func (r *received) setFail(fail func(string) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fail = fail
}

// of returns the revisions of an entity.
func (r *received) of(id string) []uint32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.events[id])
}

func (r *received) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = nil
}

// until waits until an entity has these revisions.
func (r *received) until(t *testing.T, id string, want ...uint32) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for !slices.Equal(want, r.of(id)) && time.Now().Before(deadline) {
		time.Sleep(10 * time.Millisecond)
	}
	require.Equal(t, want, r.of(id), id)
}

// upTo waits until the last revision of an entity that was received is last, and returns all of them.
func (r *received) upTo(t *testing.T, id string, last uint32) (got []uint32) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(10 * time.Millisecond) {
		if got = r.of(id); len(got) > 0 && got[len(got)-1] == last {
			return got
		}
		require.True(t, time.Now().Before(deadline), "%s has the revisions %v, and the last one must be %d", id, got, last)
	}
}

// process runs the read sides of one process until stop is called.
type process struct {
	*readside.ReadSides
	stop func()
}

func start(t *testing.T, client *eventstore.Client, cfg readside.Config) *process {
	t.Helper()
	cfg.Service = "bank"
	if cfg.LeaseTTL == 0 {
		cfg.LeaseTTL = 2 * time.Second
	}
	sides, err := readside.New(client, cfg)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- sides.Run(ctx) }()
	stop := sync.OnceFunc(func() {
		cancel()
		if err := <-done; !errors.Is(err, eventstore.ErrClosed) { // some tests close the client first
			require.NoError(t, err)
		}
	})
	t.Cleanup(stop)
	return &process{sides, stop}
}

// ids returns entities, such as ann-0.
func ids(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf("ann-%d", i)
	}
	return all
}

// serve starts a gRPC server in memory and returns a connection to it.
func serve(t *testing.T, register func(*grpc.Server)) *grpc.ClientConn {
	t.Helper()
	listener := bufconn.Listen(1 << 20)
	s := grpc.NewServer()
	register(s)
	go func() { _ = s.Serve(listener) }()
	t.Cleanup(s.Stop)
	conn, err := grpc.NewClient("passthrough:memory", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	return conn
}
