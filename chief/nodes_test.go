package chief_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// watched is the bank with a function that is called before each command.
type watched struct {
	bank
	before func(ctx context.Context, id string) error
}

func (w watched) HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) ([]*anypb.Any, error) {
	if err := w.before(ctx, meta.GetEntityId()); err != nil {
		return nil, err
	}
	return w.bank.HandleCommand(ctx, command, state, meta)
}

// Two nodes process commands for the same entities, while connections to the server break before and after it has stored
// events. No command is lost or processed twice, and no answer comes from an old state.
func TestTwoNodesWithLostConnections(t *testing.T) {
	const workers, commands, entities = 4, 50, 3
	srv := run(t)
	var frames atomic.Int64
	remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if (f.Command == messages.WriteEvents || f.Command == messages.WriteEventsCompleted) && frames.Add(1)%37 == 0 {
			return eventstoretest.Cut
		}
		return eventstoretest.Pass
	})
	nodes := [2]*node{}
	for i := range nodes {
		nodes[i] = start(t, srv.Client(t), chief.Config{Timeout: time.Minute})
	}
	var events [entities]atomic.Int64
	var newest [entities]atomic.Uint32 // the highest revision that a client has seen
	see := func(entity int, meta *cospb.MetaData) {
		for r := newest[entity].Load(); r < meta.GetRevisionNumber() && !newest[entity].CompareAndSwap(r, meta.GetRevisionNumber()); {
			r = newest[entity].Load()
		}
	}
	failures := make(chan error, 2*workers)
	var running sync.WaitGroup
	for i := range 2 * workers {
		running.Go(func() {
			for c := range commands {
				entity, n := (i+c)%entities, nodes[i%2]
				id, amounts := fmt.Sprint(entity), []string{"1", "1 1", ""}[c%3]
				before := newest[entity].Load()
				r, err := n.process(t.Context(), id, amounts)
				if err == nil {
					events[entity].Add(int64(len(amounts)+1) / 2)
					see(entity, r.GetMeta())
					if r.GetMeta().GetRevisionNumber() < before || int64(r.GetMeta().GetRevisionNumber()) != balanceOf(r.GetState()) {
						err = fmt.Errorf("%q after revision %d: %v", amounts, before, r)
					}
				}
				if err != nil {
					failures <- err
					return
				}
				before = newest[entity].Load()
				if state, err := nodes[(i+1)%2].state(id); before > 0 && (err != nil || state.GetMeta().GetRevisionNumber() < before) {
					failures <- fmt.Errorf("state after revision %d: %v, %w", before, state, err)
					return
				}
			}
		})
	}
	running.Wait()
	close(failures)
	for err := range failures {
		require.NoError(t, err)
	}
	remove()
	for entity := range entities {
		state, err := nodes[0].state(fmt.Sprint(entity))
		require.NoError(t, err)
		require.Equal(t, events[entity].Load(), balanceOf(state.GetState()))
		require.Len(t, storedEvents(t, srv.Client(t), fmt.Sprint("bank-", entity)), int(events[entity].Load()))
	}
}

// Another node stores an event while the writer handles a command. The command is handled again with the new state.
func TestACommandStartsAgainAfterAConflict(t *testing.T) {
	es := run(t).Client(t)
	other := start(t, es, chief.Config{})
	other.ok("7", "5")
	calls := 0
	n := start(t, es, chief.Config{Writer: watched{before: func(ctx context.Context, _ string) (err error) {
		if calls++; calls == 1 {
			_, err = other.process(ctx, "7", "-4")
		}
		return err
	}}})
	_, err := n.process(t.Context(), "7", "-5 2")
	requireStatus(t, err, codes.FailedPrecondition, "insufficient funds")
	require.Equal(t, 2, calls)
	require.Equal(t, int64(1), balanceOf(other.ok("7", "").GetState()))
}

func TestOneCommandOfAnEntityAtATime(t *testing.T) {
	var inside atomic.Int32
	entered, leave := make(chan struct{}), make(chan struct{})
	n := start(t, run(t).Client(t), chief.Config{Writer: watched{before: func(_ context.Context, id string) error {
		if id != "slow" {
			return nil
		}
		if inside.Add(1) > 1 {
			return fmt.Errorf("two commands at the same time")
		}
		defer inside.Add(-1)
		entered <- struct{}{}
		<-leave
		return nil
	}}})
	const commands = 5
	results := make(chan error, commands)
	for range commands {
		go func() {
			_, err := n.process(t.Context(), "slow", "1")
			results <- err
		}()
	}
	for range commands {
		<-entered
		n.ok("other", "1") // other entities need not wait
		leave <- struct{}{}
		require.NoError(t, <-results)
	}
}

func TestTooManyCommandsOfAnEntity(t *testing.T) {
	entered, leave := make(chan struct{}), make(chan struct{})
	n := start(t, run(t).Client(t), chief.Config{MaxWaiting: 2, Writer: watched{before: func(_ context.Context, id string) error {
		if id == "slow" {
			entered <- struct{}{}
			<-leave
		}
		return nil
	}}})
	results := make(chan error, 4)
	for range 4 {
		go func() {
			_, err := n.process(t.Context(), "slow", "1")
			results <- err
		}()
	}
	<-entered
	err := <-results
	requireStatus(t, err, codes.ResourceExhausted, "2 commands are already waiting for this entity")
	requireReason(t, err, chief.ReasonNotStored)
	n.ok("other", "1")
	leave <- struct{}{}
	for range 2 {
		<-entered
		leave <- struct{}{}
	}
	for range 3 {
		require.NoError(t, <-results)
	}
	state, err := n.state("slow")
	require.NoError(t, err)
	require.Equal(t, int64(3), balanceOf(state.GetState()))
}

func TestDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		es := run(t, eventstoretest.InMemory()).Client(t)
		wait := func(ctx context.Context, _ string) error {
			<-ctx.Done()
			return ctx.Err()
		}
		slow := &handler{command: func(ctx context.Context, _ *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error) {
			return nil, wait(ctx, "")
		}}
		for name, writer := range map[string]chief.Writer{"in Go": watched{before: wait}, "remote": slow.writer(t)} {
			n := start(t, es, chief.Config{Writer: writer, Timeout: 50 * time.Millisecond})
			results := make(chan error, 2)
			for range 2 { // one waits for the writer, and one for the other
				go func() {
					_, err := n.process(t.Context(), "7", "1")
					results <- err
				}()
			}
			for range 2 {
				requireStatus(t, <-results, codes.DeadlineExceeded, "")
			}
			require.Empty(t, storedEvents(t, es, "bank-7"), name)
		}
		ctx, cancel := context.WithCancel(t.Context())
		left := make(chan error, 1)
		n := start(t, es, chief.Config{Writer: watched{before: func(ctx context.Context, id string) error {
			cancel()
			err := wait(ctx, id)
			left <- err
			return err
		}}})
		_, err := n.process(ctx, "7", "1")
		requireStatus(t, err, codes.Canceled, "")
		require.ErrorIs(t, <-left, context.Canceled, "the writer need not go on for a client that has gone")
	})
}

func TestCloseWaitsForRequests(t *testing.T) {
	entered, leave := make(chan struct{}), make(chan struct{})
	n := start(t, run(t).Client(t), chief.Config{Writer: watched{before: func(context.Context, string) error {
		close(entered)
		<-leave
		return nil
	}}})
	result, closed := make(chan error, 1), make(chan struct{})
	go func() {
		_, err := n.process(t.Context(), "7", "1")
		result <- err
	}()
	<-entered
	go func() {
		_ = n.service.Close()
		close(closed)
	}()
	require.Eventually(t, func() bool {
		_, err := n.state("7")
		return status.Code(err) == codes.Unavailable
	}, time.Minute, time.Millisecond)
	select {
	case <-closed:
		t.Fatal("a request is in progress")
	default:
	}
	close(leave)
	require.NoError(t, <-result)
	<-closed
}
