package persistent_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/persistent"
)

const lossWarning = "an update loses replayed messages"

func otherSettings() persistent.Settings {
	return settingsWith(func(s *persistent.Settings) { s.MaxRetries++ })
}

// parkAndReplay appends events, and lets a group on source park the first ones and ack all others. It then replays the
// parked messages while no worker runs.
func (w *world) parkAndReplay(source string, events, parked int) {
	w.t.Helper()
	w.fill(events, 0)
	w.runFor(w.createAndJoin(persistent.Config{Stream: source}), time.Minute, 1, func(m *persistent.Message) error {
		if m.Original().Stream == stream && m.Event.Number < int64(parked) {
			return &persistent.NackError{Action: persistent.ActionPark}
		}
		return nil
	})

	require.NoError(w.t, w.server.Admin(w.t).ReplayParked(w.t.Context(), source, group))
	time.Sleep(time.Second)
}

func (w *world) update(source string, s persistent.Settings, opts ...eventstore.CallOption) error {
	return persistent.Update(w.t.Context(), w.client, source, group, s, opts...)
}

func (w *world) drainGroup(source string) []string {
	w.t.Helper()
	return w.drain(w.join(persistent.Config{Stream: source, Group: group}))
}

func TestAnUpdateThatChangesNothingKeepsReplayedMessages(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.parkAndReplay(stream, 20, 1)
		w.fill(1000, 0) // more than the group reads ahead, so that its statistics prove nothing

		for _, from := range []eventstore.Checkpoint{eventstore.Start, eventstore.End, eventstore.At(0)} {
			require.NoError(t, w.update(stream, settingsWith(func(s *persistent.Settings) { s.From = from })))
		}
		if private.Session(w.client).GRPC() {
			require.NoError(t, w.update(stream, persistent.DefaultSettings(), w.as("operator", "$ops")))
		}

		require.NotContains(t, w.log.String(), lossWarning)
		require.Contains(t, w.drainGroup(stream), "0@"+stream)
	})
}

func TestAnUpdateThatWouldLoseReplayedMessagesIsRefused(t *testing.T) {
	for name, r := range map[string]struct {
		source          string
		parked, backlog int
	}{
		"one message":    {source: stream, parked: 1},
		"with a backlog": {source: stream, parked: 1, backlog: 100},
		"on $all":        {source: eventstore.AllStreams, parked: 15, backlog: 100},
	} {
		t.Run(name, func(t *testing.T) {
			inWorlds(t, overGRPC, func(t *testing.T, w *world) {
				w.parkAndReplay(r.source, 20, r.parked)
				w.fill(r.backlog, 0)

				require.ErrorIs(t, w.update(r.source, otherSettings()), eventstore.ErrArgument)
				if r.source == stream {
					require.ErrorIs(t, w.update(stream, otherSettings(), w.as("operator", "$ops")), eventstore.ErrArgument)
					moved := settingsWith(func(s *persistent.Settings) { s.From = eventstore.At(5) })
					require.ErrorIs(t, w.update(stream, moved), eventstore.ErrArgument)
				}

				require.Contains(t, w.drainGroup(r.source), "0@"+stream)
				require.NoError(t, w.update(r.source, otherSettings()))
				require.NotContains(t, w.log.String(), lossWarning)
			})
		})
	}
}

// The server has loaded the group anew, so it reports no checkpoint, and has delivered nothing.
func TestReplayedMessagesOfAReloadedGroupAreNotLost(t *testing.T) {
	for _, backlog := range []int{0, 1000} {
		inWorlds(t, overGRPC, func(t *testing.T, w *world) {
			w.fill(20, 0)
			w.runFor(w.createAndJoin(persistent.Config{Stream: stream}), time.Minute, 1, func(*persistent.Message) error {
				return &persistent.NackError{Action: persistent.ActionPark}
			})
			w.fill(backlog, 0)
			require.NoError(t, w.update(stream, persistent.DefaultSettings()))

			a := w.server.Admin(t)
			require.NoError(t, a.ReplayParked(t.Context(), stream, group))
			replayed := time.Now()
			time.Sleep(time.Hour)
			if backlog == 0 {
				g, err := a.Group(t.Context(), stream, group)
				require.NoError(t, err)
				require.WithinDuration(t, replayed, g.OldestWaiting, time.Second)
			}

			require.ErrorIs(t, w.update(stream, otherSettings()), eventstore.ErrArgument)
			require.Len(t, w.drainGroup(stream), 20+backlog)
		})
	}
}

// The checkpoint lags behind by three events, so the replayed message could be one of those.
func TestUpdateWarnsOfReplayedMessagesThatItCannotProve(t *testing.T) {
	inWorlds(t, overGRPC, func(t *testing.T, w *world) {
		w.fill(20, 0)
		sub := w.createAndJoin(persistent.Config{Stream: stream})
		require.NoError(t, take(t, sub, 0)[0].Nack(t.Context(), persistent.ActionPark, ""))
		require.Len(t, w.drain(sub), 19)
		w.fill(3, 0)
		require.Len(t, w.drainGroup(stream), 3)
		require.NoError(t, w.server.Admin(t).ReplayParked(t.Context(), stream, group))
		time.Sleep(time.Second)

		require.NoError(t, w.update(stream, otherSettings()))
		require.Contains(t, w.log.String(), lossWarning)
		require.NotContains(t, w.drainGroup(stream), "0@"+stream, "the server has lost it")
	})
}

func TestABusyGroupIsUpdatedWhenItsReplayIsOver(t *testing.T) {
	inWorlds(t, overGRPC, func(t *testing.T, w *world) {
		cfg := persistent.Config{Stream: stream, Group: group}
		w.parkAndReplay(stream, 20, 20)
		require.Len(t, w.drainGroup(stream), 20)
		time.Sleep(time.Hour)
		w.fill(20, 0)
		require.Len(t, w.drainGroup(stream), 20)

		w.add(stream)
		sub := w.join(cfg)
		take(t, sub, 40)
		require.NoError(t, w.update(stream, otherSettings()))
		require.NotContains(t, w.log.String(), lossWarning, "the checkpoint has moved long after the replay")
		_ = sub.Close() // the update has dropped it

		require.NoError(t, persistent.Delete(t.Context(), w.client, stream, group))
		sub = w.createAndJoin(cfg)
		require.NoError(t, take(t, sub, 0)[0].Nack(t.Context(), persistent.ActionPark, ""))
		time.Sleep(time.Second)
		require.NoError(t, w.server.Admin(t).DiscardParkedUpTo(t.Context(), stream, group, 1000))
		require.NoError(t, w.update(stream, otherSettings()))
		require.NotContains(t, w.log.String(), lossWarning, "neither a delete nor a discard is a replay")
		_ = sub.Close()
	})
}

// Updates arrive at all moments of a backlog with retries. Without a replay, each one restarts the group.
func TestNoUpdateIsRefusedWithoutAReplay(t *testing.T) {
	for _, source := range []string{stream, eventstore.AllStreams} {
		inWorlds(t, []setup{grpc261}, func(t *testing.T, w *world) {
			w.fill(600, 0)
			sub := w.createAndJoin(persistent.Config{Stream: source})
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error)
			go func() {
				done <- sub.Run(ctx, 3, func(_ context.Context, m *persistent.Message) error {
					time.Sleep(100 * time.Millisecond)
					if m.Retries == 0 && m.Original().Number%7 == 0 {
						return &persistent.NackError{}
					}
					return nil
				})
			}()

			const updates = 15
			for i := range updates {
				w.fill(i, 0)
				time.Sleep(2*time.Second + time.Duration(i)*130*time.Millisecond)
				require.NoError(t, w.update(source, settingsWith(func(s *persistent.Settings) { s.MaxRetries += i / 2 })))
			}

			time.Sleep(time.Minute)
			cancel()
			require.NoError(t, <-done)
			require.EqualValues(t, updates, sub.Stats().Rejoins)
			require.NoError(t, sub.Close())
		})
	}
}
