package chief_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// with returns a context that sends headers, given as name and value.
func with(t *testing.T, headers ...any) context.Context {
	t.Helper()
	var pairs []string
	for _, h := range headers {
		pairs = append(pairs, fmt.Sprint(h))
	}
	return metadata.AppendToOutgoingContext(t.Context(), pairs...)
}

func TestACommandThatIsSentAgain(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{KeyWindow: 3})
	send := func(n *node, key, command string) *cospb.ProcessCommandResponse {
		r, err := n.process(with(t, chief.IdempotencyKeyHeader, key), "7", command)
		require.NoError(t, err)
		return r
	}
	first := send(n, "a", "5 5")
	require.True(t, proto.Equal(first, send(n, "a", "5 5")))
	n.ok("7", "1")
	second := send(n, "b", "1")
	other := start(t, es, chief.Config{}) // another process
	require.True(t, proto.Equal(first, send(other, "a", "5 5")))
	require.True(t, proto.Equal(second, send(other, "b", "1")))
	n.ok("7", "1")
	require.True(t, proto.Equal(first, send(n, "a", "10")), "the event before the last three has the key")
	send(n, "c", "10")

	before := send(n, "none", "")
	n.ok("7", "1")
	require.NotEqual(t, before.GetMeta().GetRevisionNumber(), send(n, "none", "").GetMeta().GetRevisionNumber(), "it stored nothing")

	require.NoError(t, es.TruncateBefore(t.Context(), "bank-7", 6))
	_, err := n.process(with(t, chief.IdempotencyKeyHeader, "c"), "7", "10")
	requireStatus(t, err, codes.AlreadyExists, "revision 6, has been deleted")
}

// Two processes get the same command at the same time.
func TestTheSameCommandTwiceAtTheSameTime(t *testing.T) {
	es := run(t).Client(t)
	other, calls := start(t, es, chief.Config{}), 0
	ctx := with(t, chief.IdempotencyKeyHeader, "a")
	n := start(t, es, chief.Config{Writer: watched{before: func(context.Context, string) error {
		calls++
		_, err := other.process(ctx, "7", "5")
		return err
	}}})
	r, err := n.process(ctx, "7", "5")
	require.NoError(t, err)
	require.Equal(t, 1, calls)
	require.Equal(t, int64(5), balanceOf(r.GetState()))
	require.Len(t, storedEvents(t, es, "bank-7"), 1)
}

func TestExpectedRevision(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{})
	for i := range 3 {
		_, err := n.process(with(t, chief.ExpectedRevisionHeader, i+1), "7", "1")
		requireStatus(t, err, codes.Aborted, fmt.Sprintf("the entity is at revision %d, but the command expects %d", i, i+1))
		requireReason(t, err, chief.ReasonNotStored)
		ctx := with(t, chief.ExpectedRevisionHeader, i, chief.IdempotencyKeyHeader, i)
		for range 2 { // a repeated command expects the revision before the first time
			r, err := n.process(ctx, "7", "1")
			require.NoError(t, err)
			require.Equal(t, uint32(i+1), r.GetMeta().GetRevisionNumber())
		}
	}
}

func TestConditionsThatAreNotValid(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{})
	key, revision := chief.IdempotencyKeyHeader, chief.ExpectedRevisionHeader
	for _, headers := range [][]any{
		{key, ""},
		{key, "a", key, "b"},
		{key, strings.Repeat("a", 256)},
		{revision, ""},
		{revision, "-1"},
		{revision, "x"},
		{revision, 1, revision, 1},
		{revision, "4294967296"},
	} {
		_, err := n.process(with(t, headers...), "7", "1")
		requireStatus(t, err, codes.InvalidArgument, headers[0].(string))
	}
}

// Clients repeat each command on another node until it succeeds, while connections to the server break before and after it
// has stored events. No command is lost or processed twice.
func TestRepeatedCommandsWithLostConnections(t *testing.T) {
	const workers, commands = 4, 50
	srv := run(t)
	var frames atomic.Int64
	var cutsRead atomic.Bool // the one that would show whether the events are stored
	remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		isWrite := f.Command == messages.WriteEvents || f.Command == messages.WriteEventsCompleted
		switch {
		case isWrite && frames.Add(1)%17 == 0:
			cutsRead.Store(frames.Load()%3 == 0)
			return eventstoretest.Cut
		case f.Command == messages.ReadStreamEventsForward && cutsRead.Swap(false):
			return eventstoretest.Cut
		}
		return eventstoretest.Pass
	})
	nodes := [2]*node{}
	for i := range nodes {
		nodes[i] = start(t, srv.Client(t, eventstore.WithMaxAttempts(1)), chief.Config{Timeout: time.Minute})
	}
	var running sync.WaitGroup
	var maybeStored atomic.Int64
	for worker := range workers {
		running.Go(func() {
			for c := range commands {
				ctx := with(t, chief.IdempotencyKeyHeader, fmt.Sprint(worker, "/", c))
				for attempt := worker; t.Context().Err() == nil; attempt++ {
					_, err := nodes[attempt%2].process(ctx, "7", "1 1")
					if err == nil {
						break
					}
					if status.Code(err) != codes.Unavailable {
						t.Error(err)
						return
					}
					if strings.Contains(err.Error(), "may have been stored") {
						maybeStored.Add(1)
					}
				}
			}
		})
	}
	running.Wait()
	remove()
	require.NotZero(t, maybeStored.Load())
	state, err := nodes[0].state("7")
	require.NoError(t, err)
	require.Equal(t, int64(2*workers*commands), balanceOf(state.GetState()))
}

// loseOutcome loses the replies to appends, and the reads that would show whether their events are stored.
func loseOutcome(f *eventstoretest.Frame) eventstoretest.Fault {
	if f.Command == messages.WriteEventsCompleted || f.Command == messages.ReadStreamEventsForward {
		return eventstoretest.Cut
	}
	return eventstoretest.Pass
}

// A command has a key, and the reply of EventStore is lost. Then gRPC may repeat it.
func TestAnUnknownResultWithAKey(t *testing.T) {
	srv := run(t)
	n := start(t, srv.Client(t, eventstore.WithMaxAttempts(1)), chief.Config{})
	remove := srv.Intercept(loseOutcome)
	ctx := with(t, chief.IdempotencyKeyHeader, "a")
	_, err := n.process(ctx, "7", "5")
	remove()
	requireStatus(t, err, codes.Unavailable, "may have been stored")
	requireReason(t, err, chief.ReasonMaybeStored)
	require.Eventually(t, func() bool {
		r, err := n.process(ctx, "7", "5")
		return err == nil && balanceOf(r.GetState()) == 5
	}, time.Minute, 10*time.Millisecond)
	require.Len(t, storedEvents(t, srv.Client(t), "bank-7"), 1)
}

func requireReason(t *testing.T, err error, reason string) {
	t.Helper()
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == chief.ErrorDomain {
			require.Equal(t, reason, info.GetReason())
			return
		}
	}
	require.Fail(t, "no ErrorInfo", "%v", err)
}
