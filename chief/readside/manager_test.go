package readside_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/messages"
)

// shardOf returns what List says about the shard of an entity.
func (p *process) shardOf(t *testing.T, id string) *chiefpb.Shard {
	t.Helper()
	list, err := p.List(t.Context(), "accounts")
	require.NoError(t, err)
	require.Len(t, list, 16)
	return list[readside.ShardOf(id, 16)]
}

func (p *process) untilState(t *testing.T, id string, want chiefpb.Shard_State) *chiefpb.Shard {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for p.shardOf(t, id).GetState() != want && time.Now().Before(deadline) {
		time.Sleep(50 * time.Millisecond)
	}
	s := p.shardOf(t, id)
	require.Equal(t, want, s.GetState())
	return s
}

// What each policy does with an event for which the handler always fails, and how an operator continues.
func TestPolicies(t *testing.T) {
	for policy, want := range map[readside.Policy]chiefpb.Shard_State{
		readside.Retry: chiefpb.Shard_STATE_RETRYING, readside.Stop: chiefpb.Shard_STATE_STOPPED, readside.Skip: chiefpb.Shard_STATE_RUNNING,
		readside.ReplayStop: chiefpb.Shard_STATE_STOPPED, readside.ReplaySkip: chiefpb.Shard_STATE_RUNNING,
	} {
		skips := policy == readside.Skip || policy == readside.ReplaySkip
		t.Run(fmt.Sprint(policy), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := run(t).Client(t)
				events(t, client, 3, "ann", "bob")
				require.NotEqual(t, readside.ShardOf("ann", 16), readside.ShardOf("bob", 16))
				var calls atomic.Int64 // that have failed
				got := received{fail: func(name string) error {
					if name != "ann 2" {
						return nil
					}
					calls.Add(1)
					return errRejected
				}}
				p := start(t, client, readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle, OnFailure: policy}}})
				got.until(t, "bob", 1, 2, 3)
				if skips {
					got.until(t, "ann", 1, 3)
				}
				s := p.untilState(t, "ann", want)
				if times := map[readside.Policy]int64{readside.Stop: 1, readside.Skip: 1, readside.ReplayStop: 6, readside.ReplaySkip: 6}[policy]; times > 0 {
					require.Equal(t, times, calls.Load())
				}
				if !skips {
					require.Equal(t, []uint32{1}, got.of("ann"))
					require.Equal(t, errRejected.Error(), s.GetLastError())
					require.Equal(t, "ann", s.GetFailingEntityId())
					require.Equal(t, uint32(2), s.GetFailingRevision())
					require.NotNil(t, s.GetWaitingSince())
					require.NoError(t, p.Skip(t.Context(), "accounts", readside.AllShards))
					got.until(t, "ann", 1, 3)
					s = p.untilState(t, "ann", chiefpb.Shard_STATE_RUNNING)
				}
				require.Empty(t, s.GetLastError())
				require.ErrorIs(t, p.Skip(t.Context(), "accounts", readside.AllShards), readside.ErrNothingFails)

				skipped, err := p.Skipped(t.Context(), "accounts", 10)
				require.NoError(t, err)
				require.Len(t, skipped, 1)
				require.Equal(t, "ann", skipped[0].GetEntityId())
				require.Equal(t, uint32(2), skipped[0].GetRevisionNumber())
				require.Equal(t, errRejected.Error(), skipped[0].GetError())
				handled, failed, err := p.Replay(t.Context(), "accounts")
				require.NoError(t, err)
				require.Equal(t, []int{0, 1}, []int{handled, failed})
				got.setFail(nil)
				handled, failed, err = p.Replay(t.Context(), "accounts")
				require.NoError(t, err)
				require.Equal(t, []int{1, 0}, []int{handled, failed})
				require.Equal(t, []uint32{1, 3, 2}, got.of("ann"))
				skipped, err = p.Skipped(t.Context(), "accounts", 10)
				require.NoError(t, err)
				require.Empty(t, skipped)
			})
		})
	}
}

func TestResumeAStoppedShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 3, "ann")
		got := received{fail: failFor("ann 2")}
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle, OnFailure: readside.Stop}}}
		p := start(t, client, cfg)
		p.untilState(t, "ann", chiefpb.Shard_STATE_STOPPED)
		p.stop()
		got.setFail(nil)
		p = start(t, client, cfg)
		time.Sleep(1500 * time.Millisecond)
		require.Equal(t, []uint32{1}, got.of("ann"), "a restart of the process does not start the shard")
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.ShardOf("ann", 16)))
		got.until(t, "ann", 1, 2, 3)
	})
}

func TestPauseAndRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		events(t, client, 2, "ann", "bob")
		var got received
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle, StartPaused: true}}}
		first, second := start(t, client, cfg), start(t, srv.Client(t), cfg)
		first.untilState(t, "ann", chiefpb.Shard_STATE_PAUSED)
		require.Empty(t, got.of("ann"))
		require.NoError(t, second.Resume(t.Context(), "accounts", readside.AllShards))
		got.until(t, "ann", 1, 2)
		got.until(t, "bob", 1, 2)

		require.NoError(t, first.Pause(t.Context(), "accounts", readside.ShardOf("ann", 16)))
		events(t, client, 1, "ann", "bob")
		got.until(t, "bob", 1, 2, 3)
		require.Equal(t, []uint32{1, 2}, got.of("ann"))
		first.stop()
		second.stop()
		p := start(t, client, cfg)
		p.untilState(t, "ann", chiefpb.Shard_STATE_PAUSED)
		got.clear()
		require.NoError(t, p.Restart(t.Context(), "accounts", readside.AllShards))
		got.until(t, "bob", 1, 2, 3)
		require.Empty(t, got.of("ann"), "the shard is still paused")
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
		got.until(t, "ann", 1, 2, 3)
	})
}

// Pause waits for the call of the handler. The event does not come again.
func TestPauseDuringACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var got received
		started, returned := make(chan struct{}, 10), new(atomic.Bool)
		p := start(t, client, readside.Config{LeaseTTL: 5 * time.Second, Sides: []readside.Side{{
			ID: "accounts", Handler: func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
				started <- struct{}{}
				select {
				case <-time.After(time.Second):
				case <-ctx.Done():
					return ctx.Err()
				}
				returned.Store(true)
				return got.handle(ctx, r)
			},
		}}})
		events(t, client, 2, "ann")
		<-started
		require.NoError(t, p.Pause(t.Context(), "accounts", readside.AllShards))
		require.True(t, returned.Load())
		require.Equal(t, []uint32{1}, got.of("ann"))
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
		got.until(t, "ann", 1, 2)
	})
}

// After a repair, Resume ends the wait before the next attempt. Restart forgets what was skipped, because it comes again.
func TestResumeAndRestartAfterARepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log locked.Text
		client := run(t).Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		events(t, client, 3, "ann")
		got, skips := received{fail: failFor("ann 2")}, received{fail: failFor("ann 2")}
		p := start(t, client, readside.Config{Sides: []readside.Side{
			{ID: "accounts", Handler: got.handle}, {ID: "skips", Handler: skips.handle, OnFailure: readside.Skip},
		}})
		p.untilState(t, "ann", chiefpb.Shard_STATE_RETRYING)
		skips.until(t, "ann", 1, 3)
		time.Sleep(3 * time.Second) // the waits grow
		got.setFail(nil)
		skips.setFail(nil)
		startedAt := time.Now()
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
		got.until(t, "ann", 1, 2, 3)
		require.Less(t, time.Since(startedAt), 2*time.Second)

		require.NoError(t, p.Restart(t.Context(), "skips", readside.AllShards))
		skips.until(t, "ann", 1, 3, 1, 2, 3)
		skipped, err := p.Skipped(t.Context(), "skips", 0)
		require.NoError(t, err)
		require.Empty(t, skipped)
		p.stop()
		require.Contains(t, log.String(), `msg="read side skipped an event" read_side=skips shard=1 entity=ann revision=2 err="the database refuses the event"`)
		require.Contains(t, log.String(), `msg="read handler failed, retrying the event" read_side=accounts`)
		require.NotContains(t, log.String(), "listener")
	})
}

// The handler fails in a new way while the control stream cannot be written, and then succeeds.
func TestASuccessClearsAnOutdatedFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		events(t, client, 1, "ann")
		got := received{fail: failFor("ann 1")}
		p := start(t, client, readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		p.untilState(t, "ann", chiefpb.Shard_STATE_RETRYING)

		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents && strings.Contains(string(f.Body), "another error") {
				got.setFail(nil)
				return eventstoretest.Answer(messages.BadRequest, nil)
			}
			return eventstoretest.Pass
		})
		got.setFail(func(string) error { return fmt.Errorf("another error: %w", errRejected) })
		got.until(t, "ann", 1)
		p.untilState(t, "ann", chiefpb.Shard_STATE_RUNNING)
	})
}

// Resume replaces the worker, which must not mistake the failure of the previous worker for its own.
func TestListShowsTheLatestFailureAfterResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 1, "ann")
		got := received{fail: failFor("ann 1")}
		p := start(t, client, readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		p.untilState(t, "ann", chiefpb.Shard_STATE_RETRYING)

		require.NoError(t, p.Pause(t.Context(), "accounts", readside.AllShards))
		got.setFail(func(string) error { return fmt.Errorf("another error: %w", errRejected) })
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
		time.Sleep(5 * time.Second)
		require.Contains(t, p.shardOf(t, "ann").GetLastError(), "another error")
	})
}

// The manager answers soon while EventStore does not reply.
func TestManagerWithoutEventStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		var got received
		p := start(t, srv.Client(t), readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		p.untilState(t, "ann", chiefpb.Shard_STATE_RUNNING)
		srv.Refuse()
		srv.Cut()
		defer srv.Accept()
		_, err := p.List(t.Context(), "")
		require.ErrorContains(t, err, "the event store did not respond within 5s")
		require.NoError(t, t.Context().Err())
	})
}

// A read model that has all events already gets only new ones.
func TestMoveToEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 3, ids(10)...)
		var got received
		p := start(t, client, readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle, StartPaused: true}}})
		p.untilState(t, "ann-1", chiefpb.Shard_STATE_PAUSED)
		require.NoError(t, p.MoveToEnd(t.Context(), "accounts", readside.AllShards))
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
		events(t, client, 1, ids(10)...)
		for _, id := range ids(10) {
			got.until(t, id, 4)
		}
	})
}

// The second request is stored while the worker saves the checkpoint for the first.
func TestTheLaterOfRestartAndMoveToEndWins(t *testing.T) {
	type move func(*readside.ReadSides, context.Context, string, int) error
	for name, c := range map[string]struct {
		first, second move
		want          []uint32
	}{
		"MoveToEnd": {(*readside.ReadSides).Restart, (*readside.ReadSides).MoveToEnd, []uint32{3}},
		"Restart":   {(*readside.ReadSides).MoveToEnd, (*readside.ReadSides).Restart, []uint32{1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := run(t)
				client := srv.Client(t)
				events(t, client, 2, "ann")
				var got received
				cfg := readside.Config{Service: "bank", Shards: 1, LeaseTTL: 15 * time.Second, Sides: []readside.Side{
					{ID: "accounts", Handler: got.handle, StartPaused: true},
				}}
				p := start(t, srv.Client(t), cfg)
				manager, err := readside.New(client, cfg)
				require.NoError(t, err)
				time.Sleep(2 * time.Second)

				saving := make(chan struct{})
				var isDelayed atomic.Bool
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.WriteEvents && strings.Contains(string(f.Body), `{"at":`) && !isDelayed.Swap(true) {
						close(saving)
						return eventstoretest.Delay(500 * time.Millisecond)
					}
					return eventstoretest.Pass
				})
				first := make(chan error, 1)
				go func() { first <- c.first(manager, t.Context(), "accounts", 0) }()
				<-saving
				require.NoError(t, c.second(manager, t.Context(), "accounts", 0))
				require.NoError(t, <-first)

				events(t, client, 1, "ann")
				require.NoError(t, p.Resume(t.Context(), "accounts", 0))
				require.Equal(t, c.want, got.upTo(t, "ann", 3))
			})
		})
	}
}

func TestAPendingMoveToEndSurvivesAChangeOfShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		var got received
		cfg := readside.Config{Shards: 2, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}}
		p := start(t, client, cfg)
		time.Sleep(2 * time.Second)
		p.stop()

		events(t, client, 2, "ann")
		ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
		defer cancel()
		require.ErrorContains(t, p.MoveToEnd(ctx, "accounts", readside.AllShards), "has not taken effect yet")
		cfg.Shards = 3
		start(t, client, cfg)
		time.Sleep(5 * time.Second)
		events(t, client, 1, "ann")
		require.Equal(t, []uint32{3}, got.upTo(t, "ann", 3))
	})
}

// The manager service is that of Chief of State.
func TestManagerService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 2, "ann")
		var got received
		p := start(t, client, readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		conn := serve(t, func(s *grpc.Server) { p.Register(s) })
		manager := cospb.NewReadSideManagerServiceClient(conn)
		got.until(t, "ann", 1, 2)
		ctx, number := t.Context(), uint64(readside.ShardOf("ann", 16))

		paused, err := manager.PauseReadSide(ctx, &cospb.PauseReadSideRequest{ReadSideId: "accounts"})
		require.NoError(t, err)
		require.True(t, paused.GetSuccessful())
		offsets, err := manager.GetLatestOffset(ctx, &cospb.GetLatestOffsetRequest{ReadSideId: "accounts"})
		require.NoError(t, err)
		require.Len(t, offsets.GetOffsets(), 16)
		require.NotZero(t, offsets.GetOffsets()[number].GetOffset())
		offset, err := manager.GetLatestOffsetByShard(ctx, &cospb.GetLatestOffsetByShardRequest{ReadSideId: "accounts", ClusterShardNumber: number})
		require.NoError(t, err)
		require.Equal(t, number, offset.GetOffsets().GetClusterShardNumber())
		require.Equal(t, offsets.GetOffsets()[number].GetOffset(), offset.GetOffsets().GetOffset())
		_, err = manager.RestartReadSideByShard(ctx, &cospb.RestartReadSideByShardRequest{ReadSideId: "accounts", ClusterShardNumber: number})
		require.NoError(t, err)
		_, err = manager.ResumeReadSideByShard(ctx, &cospb.ResumeReadSideByShardRequest{ReadSideId: "accounts", ClusterShardNumber: number})
		require.NoError(t, err)
		got.until(t, "ann", 1, 2, 1, 2)
		_, err = manager.SkipOffset(ctx, &cospb.SkipOffsetRequest{ReadSideId: "accounts"})
		require.Equal(t, codes.FailedPrecondition, status.Code(err))
		_, err = manager.PauseReadSide(ctx, &cospb.PauseReadSideRequest{ReadSideId: "other"})
		require.Equal(t, codes.NotFound, status.Code(err))
		for _, tooLarge := range []uint64{16, 1 << 63} {
			_, err = manager.PauseReadSideByShard(ctx, &cospb.PauseReadSideByShardRequest{ReadSideId: "accounts", ClusterShardNumber: tooLarge})
			require.Equal(t, codes.InvalidArgument, status.Code(err))
		}
		list, err := chiefpb.NewReadSideServiceClient(conn).ListShards(ctx, &chiefpb.ListShardsRequest{})
		require.NoError(t, err)
		require.Len(t, list.GetShards(), 16)
		ended, cancel := context.WithTimeout(ctx, 0)
		defer cancel()
		require.Error(t, p.Pause(ended, "accounts", 0))
	})
}

// A paused shard stays paused when an event is skipped, and when its number changes.
func TestSkipWhilePaused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := run(t).Client(t)
		events(t, client, 3, "ann")
		got := received{fail: failFor("ann 2")}
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}}
		p := start(t, client, cfg)
		p.untilState(t, "ann", chiefpb.Shard_STATE_RETRYING)
		require.NoError(t, p.Pause(t.Context(), "accounts", readside.AllShards))
		require.NoError(t, p.Skip(t.Context(), "accounts", readside.AllShards))
		require.Equal(t, chiefpb.Shard_STATE_PAUSED, p.shardOf(t, "ann").GetState())
		require.Equal(t, []uint32{1}, got.of("ann"))
		p.stop()
		cfg.Shards = 5
		p = start(t, client, cfg)
		t.Log("the number of shards has changed")
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			list, err := p.List(t.Context(), "accounts")
			require.NoError(c, err)
			require.Len(c, list, 5)
			for _, s := range list {
				require.Equal(c, chiefpb.Shard_STATE_PAUSED, s.GetState())
			}
		}, waitTimeout, 50*time.Millisecond)
		require.Equal(t, []uint32{1}, got.of("ann"))
		require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
		got.until(t, "ann", 1, 3)
	})
}

// A user without permission to read $all learns it from the list.
func TestAccessDenied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		var got received
		p := start(t, srv.Client(t, eventstore.WithCredentials("", "")), readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}})
		s := p.untilState(t, "ann", chiefpb.Shard_STATE_RETRYING)
		require.Contains(t, s.GetLastError(), "denied")
		require.ErrorIs(t, p.Skip(t.Context(), "accounts", readside.AllShards), readside.ErrNothingFails)
	})
}
