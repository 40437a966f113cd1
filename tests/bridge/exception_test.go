package bridge_test

import (
	"context"
	"log/slog"
	"net"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/persistent"
)

const unhandledException = "Exception was thrown by handler."

// faultyLeader is a cluster whose first leader has a fault of real nodes: for each call of appends that "not leader" has ended,
// it fails a later call with an exception. It picks a call of one method, which is the worst case.
type faultyLeader struct {
	nodes  *eventstoretest.ClusterServer
	client *eventstore.Client
	first  int // the node with the fault

	mu         sync.Mutex
	victim     string // the start of the method
	details    string // what a node with --dev appends to the text of the exception
	isBroken   bool   // it fails each call of the victim
	appends    []*grpcproxy.Call
	exceptions int
}

// withFaultyLeader runs a test in virtual time. The client needs a second to reach another node, so that it makes further
// calls at the former leader.
func withFaultyLeader(t *testing.T, victim string, test func(*testing.T, *faultyLeader)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // until the handlers of the nodes have ended
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.Dev())
		f := &faultyLeader{nodes: nodes, first: nodes.Leader(), victim: victim}
		leader := path.Base(nodes.HTTPURL(f.first))
		proxy := grpcproxy.Start(t, nodes.Dial, leader, grpcproxy.Limits{})
		proxy.OnCall(f.onCall)
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == leader {
				return proxy.Dial(ctx, network, addr)
			}
			if err := pause.For(ctx, time.Second); err != nil {
				return nil, err
			}
			return nodes.Dial(ctx, network, addr)
		}
		var err error
		f.client, err = eventstore.Connect(t.Context(), "kurrentdb+discover://"+leader+"?tls=false",
			eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, f.client.Close()) })
		test(t, f)
	})
}

func (f *faultyLeader) onCall(c *grpcproxy.Call) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c.Method == "Streams/BatchAppend" {
		f.appends = append(f.appends, c)
	}
	if !strings.HasPrefix(c.Method, f.victim) {
		return
	}
	refused := slices.IndexFunc(f.appends, func(c *grpcproxy.Call) bool { return c.Exception() == "not-leader" })
	if refused >= 0 {
		f.appends = slices.Delete(f.appends, refused, refused+1)
	}
	if refused >= 0 || f.isBroken {
		f.exceptions++
		c.Refuse(int(rpc.Unknown), unhandledException+f.details)
	}
}

func (f *faultyLeader) breakVictim() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isBroken = true
}

func (f *faultyLeader) countExceptions() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.exceptions
}

// resign returns when the first leader has refused an append. The result of that append arrives later.
func (f *faultyLeader) resign(t *testing.T) <-chan error {
	t.Helper()
	place := func() error {
		_, err := f.client.AppendOne(t.Context(), "orders", eventstore.Any, eventstore.JSONEvent("placed", 1))
		return err
	}
	require.NoError(t, place())
	f.nodes.Elect(f.nodes.Followers()[0])
	placed := make(chan error, 1)
	go func() { placed <- place() }()
	time.Sleep(10 * time.Millisecond)
	return placed
}

func (f *faultyLeader) createAndJoin(ctx context.Context) error {
	worker, err := persistent.CreateAndJoin(ctx, f.client, persistent.Config{Stream: "orders", Group: "billing"}, persistent.DefaultSettings())
	if err != nil {
		return err
	}
	return worker.Close() //nolint:contextcheck // it has no message to answer
}

func TestExceptionAfterARejectionDoesNotFailAppendStreams(t *testing.T) {
	withFaultyLeader(t, "StreamsService/Append", func(t *testing.T, f *faultyLeader) {
		transfer := func() error {
			_, err := f.client.AppendStreams(t.Context(), []eventstore.StreamAppend{
				{Stream: "debits", Expected: eventstore.Any, Events: []eventstore.EventData{eventstore.JSONEvent("debited", struct{}{})}},
				{Stream: "credits", Expected: eventstore.Any, Events: []eventstore.EventData{eventstore.JSONEvent("credited", struct{}{})}},
			})
			return err
		}
		require.NoError(t, transfer()) // so that the next one does not check the role of the node first
		placed := f.resign(t)
		require.NoError(t, transfer())
		require.NoError(t, <-placed)
		require.Equal(t, 1, f.countExceptions())
		last, err := f.client.LastEvent(t.Context(), "debits")
		require.NoError(t, err)
		require.EqualValues(t, 1, last.Event.Number, "each is stored once")
	})
}

func TestExceptionAfterARejectionDoesNotFailCreateAndJoin(t *testing.T) {
	withFaultyLeader(t, "PersistentSubscriptions/Create", func(t *testing.T, f *faultyLeader) {
		placed := f.resign(t)
		require.NoError(t, f.createAndJoin(t.Context()))
		require.NoError(t, <-placed)
		require.Equal(t, 1, f.countExceptions())
	})
}

func TestExceptionAfterARejectionLeavesAChangeOfAGroupUndecided(t *testing.T) {
	for method, change := range map[string]func(context.Context, *eventstore.Client) error{
		"Create": func(ctx context.Context, c *eventstore.Client) error {
			return persistent.Create(ctx, c, "orders", "shipping", persistent.DefaultSettings())
		},
		"Delete": func(ctx context.Context, c *eventstore.Client) error {
			return persistent.Delete(ctx, c, "orders", "billing")
		},
	} {
		withFaultyLeader(t, "PersistentSubscriptions/"+method, func(t *testing.T, f *faultyLeader) {
			require.NoError(t, f.createAndJoin(t.Context()))
			placed := f.resign(t)
			err := change(t.Context(), f.client)
			require.NoError(t, <-placed)
			require.True(t, eventstore.MaybeApplied(err), "%s: %v", method, err)
			require.True(t, eventstore.Retryable(err), "%s: %v", method, err)
		})
	}
}

func TestExceptionWithoutARejectionIsReportedAtOnce(t *testing.T) {
	withFaultyLeader(t, "PersistentSubscriptions/Create", func(t *testing.T, f *faultyLeader) {
		f.breakVictim()
		require.ErrorContains(t, f.createAndJoin(t.Context()), unhandledException)
		require.Equal(t, 1, f.countExceptions())
	})
}

func TestExceptionThatLastsIsRepeatedOnceForEachRejection(t *testing.T) {
	withFaultyLeader(t, "PersistentSubscriptions/Create", func(t *testing.T, f *faultyLeader) {
		placed := f.resign(t)
		f.nodes.Elect(f.first)
		require.NoError(t, <-placed)
		require.Zero(t, f.client.Stats().Reconnects)

		f.breakVictim()
		require.ErrorContains(t, f.createAndJoin(t.Context()), unhandledException)
		require.Equal(t, 2, f.countExceptions())
	})
}

// An exception that the client does not recognize looks like the failure of a proxy, which it would repeat.
func TestExceptionWithTheDetailsOfDevModeIsReportedAtOnce(t *testing.T) {
	withFaultyLeader(t, "PersistentSubscriptions/Create", func(t *testing.T, f *faultyLeader) {
		f.mu.Lock()
		f.details = " ArgumentException: The buffer is too small."
		f.mu.Unlock()
		f.breakVictim()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorContains(t, f.createAndJoin(ctx), "The buffer is too small.")
		require.Equal(t, 1, f.countExceptions())
	})
}
