package chief_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

func (n *node) withKey(key, command string) *cospb.ProcessCommandResponse {
	n.t.Helper()
	r, err := n.process(with(n.t, chief.IdempotencyKeyHeader, key), "7", command)
	require.NoError(n.t, err)
	return r
}

func TestAKeyIsRecognizedAsLongAsItsEventExists(t *testing.T) {
	es := run(t).Client(t)
	warm := start(t, es, chief.Config{})
	first := warm.withKey("first", "5 5")
	warm.ok("7", strings.Repeat("1 ", 700))
	middle := start(t, es, chief.Config{}).withKey("middle", "1 1")
	warm.ok("7", strings.Repeat("1 ", 900))

	for _, n := range []*node{warm, start(t, es, chief.Config{})} {
		require.True(t, proto.Equal(first, n.withKey("first", "1")))
		require.True(t, proto.Equal(middle, n.withKey("middle", "1")))
	}

	require.NoError(t, es.TruncateBefore(t.Context(), "bank-7", 600))
	cold := start(t, es, chief.Config{})
	require.True(t, proto.Equal(middle, cold.withKey("middle", "1")))
	require.EqualValues(t, 1605, cold.withKey("first", "1").GetMeta().GetRevisionNumber())

	_, err := es.Delete(t.Context(), "bank-7", eventstore.Any)
	require.NoError(t, err)
	require.EqualValues(t, 3, balanceOf(warm.withKey("middle", "3").GetState()), "the deletion has removed the key")
}

func TestALoneProcessSearchesAnEntityOnce(t *testing.T) {
	srv := run(t)
	n := start(t, srv.Client(t), chief.Config{})
	n.ok("7", strings.Repeat("1 ", 300))
	n.withKey("a", "1")

	var reads atomic.Int64
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.ReadStreamEventsForward {
			reads.Add(1)
		}
		return eventstoretest.Pass
	})
	for _, key := range []string{"b", "c", "d"} {
		n.withKey(key, "1 1")
		n.ok("7", "1")
	}
	require.Zero(t, reads.Load())
}

// padded is a bank whose states have a long type URL.
type padded struct{ bank }

func (p padded) HandleEvent(ctx context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (*anypb.Any, error) {
	next, err := p.bank.HandleEvent(ctx, event, state, meta)
	if err == nil {
		next.TypeUrl = strings.Repeat("x", 300<<10) + next.GetTypeUrl()
	}
	return next, err
}

func TestASearchReadsFewLargeStatesAtOnce(t *testing.T) {
	srv := run(t)
	n := start(t, srv.Client(t), chief.Config{Writer: padded{}, KeyWindow: 1})
	first := n.withKey("a", "1")
	for range 20 {
		n.ok("7", "1")
	}

	var largest atomic.Int64
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.ReadStreamEventsForwardCompleted {
			largest.Store(max(largest.Load(), int64(len(f.Body))))
		}
		return eventstoretest.Pass
	})
	require.True(t, proto.Equal(first, start(t, srv.Client(t), chief.Config{}).withKey("a", "1")))
	require.InDelta(t, 900<<10, largest.Load(), 100<<10)
}

// careless is a bank that overwrites all its arguments.
type careless struct {
	bank
	before func()
}

func (c careless) HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) ([]*anypb.Any, error) {
	c.before()
	defer overwrite(command, state, meta)
	return c.bank.HandleCommand(ctx, command, state, meta)
}

func (c careless) HandleEvent(ctx context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (*anypb.Any, error) {
	defer overwrite(event, state, meta)
	return c.bank.HandleEvent(ctx, event, state, meta)
}

func overwrite(a, b *anypb.Any, meta *chiefpb.MetaData) {
	clear(a.GetValue())
	clear(b.GetValue())
	if date := meta.GetRevisionDate(); date != nil {
		date.Seconds = 0
	}
	proto.Reset(meta)
}

func TestAWriterMayChangeItsArguments(t *testing.T) {
	es := run(t).Client(t)
	rival, calls := start(t, es, chief.Config{}), 0
	n := start(t, es, chief.Config{Writer: careless{before: func() {
		if calls++; calls == 1 { // so that the command is handled again
			rival.ok("7", "10")
		}
	}}})

	after := n.ok("7", "5 2")
	require.EqualValues(t, 17, balanceOf(after.GetState()))
	require.EqualValues(t, 3, after.GetMeta().GetRevisionNumber())
	require.NotZero(t, after.GetMeta().GetRevisionDate().GetSeconds())
	require.EqualValues(t, 2, balanceOf(storedEvents(t, es, "bank-7")[2].GetEvent()))
	require.True(t, proto.Equal(after, n.ok("7", "")), "a command without events gets the stored state")
}
