package persistent_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/persistent"
)

const parkedByWorker = "Client explicitly NAK'ed message.\n"

// fail runs a worker whose handler returns err, and returns the pauses between its calls.
func (w *world) fail(cfg persistent.Config, err error, onCall func(n int)) (pauses []time.Duration) {
	w.t.Helper()
	cfg.Stream, cfg.Group = stream, group
	sub := w.join(cfg)
	ctx, cancel := context.WithTimeout(w.t.Context(), 4*time.Minute)
	defer cancel()
	var last time.Time
	require.NoError(w.t, sub.Run(ctx, 1, func(context.Context, *persistent.Message) error {
		if !last.IsZero() {
			pauses = append(pauses, time.Since(last))
		}
		if last = time.Now(); onCall != nil {
			onCall(len(pauses))
		}
		return err
	}))
	require.NoError(w.t, sub.Close())
	return pauses
}

func (w *world) createWithOneEvent(change func(*persistent.Settings)) {
	w.t.Helper()
	w.add(stream)
	require.NoError(w.t, persistent.Create(w.t.Context(), w.client, stream, group, settingsWith(change)))
}

func TestAFailingHandlerBacksOffAndParksWithItsError(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.createWithOneEvent(func(*persistent.Settings) {})
		pauses := w.fail(persistent.Config{}, errors.New("kein Kunde: ü"), nil)
		require.Len(t, pauses, 10)
		for i, pause := range pauses {
			require.InEpsilon(t, min(100*time.Millisecond<<i, 30*time.Second), pause, 0.5, "pause %d", i)
			require.Less(t, pause, 30*time.Second)
		}
		require.Equal(t, []string{parkedByWorker + "kein Kunde: ü"}, w.parkedReasons(stream))
		require.Equal(t, 1, strings.Count(w.log.String(), "message parked"))
	})
}

func TestAWorkerWithoutPermissionsLearnsTheRetriesOnlyOverGRPC(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.createWithOneEvent(func(s *persistent.Settings) { s.MaxRetries = 2 })
		require.Len(t, w.fail(persistent.Config{CallOptions: []eventstore.CallOption{w.as("worker")}}, errors.New("broken"), nil), 2)
		want := "Reached retry count of 2"
		if private.Session(w.client).GRPC() {
			want = parkedByWorker + "broken"
		}
		require.Equal(t, []string{want}, w.parkedReasons(stream))
	})
}

func TestCreateAndJoinKnowsTheRetriesWithoutAPermission(t *testing.T) {
	inWorlds(t, []setup{tcp41}, func(t *testing.T, w *world) {
		once := func(s *persistent.Settings) { s.MaxRetries = 1 }
		w.createWithOneEvent(once)
		cfg := persistent.Config{Stream: stream, Group: group, CallOptions: []eventstore.CallOption{w.as("worker")}}
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, settingsWith(once))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, sub.Run(ctx, 1, func(context.Context, *persistent.Message) error { return errors.New("broken") }))
		require.NoError(t, sub.Close())
		require.Equal(t, []string{parkedByWorker + "broken"}, w.parkedReasons(stream))
	})
}

func TestExplicitRetrySettingsKeepTheirMeaning(t *testing.T) {
	const s = time.Second
	broken := errors.New("broken")
	for name, test := range map[string]struct {
		cfg        persistent.Config
		maxRetries int // of the group
		err        error
		want       []time.Duration
	}{
		"RetryDelay":               {persistent.Config{RetryDelay: s}, 3, broken, []time.Duration{s, s, s}},
		"no delay":                 {persistent.Config{RetryDelay: persistent.Never}, 2, broken, []time.Duration{0, 0}},
		"MaxRetries of the worker": {persistent.Config{RetryDelay: s, MaxRetries: 1}, 3, broken, []time.Duration{s}},
		"no retries":               {persistent.Config{}, 0, broken, nil},
		"NackError":                {persistent.Config{RetryDelay: s}, 2, &persistent.NackError{Reason: "broken"}, []time.Duration{0, 0}},
		"NackError with a delay":   {persistent.Config{}, 1, &persistent.NackError{Reason: "broken", Delay: 2 * s}, []time.Duration{2 * s}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorlds(t, []setup{tcp41, grpc261}, func(t *testing.T, w *world) {
				w.createWithOneEvent(func(s *persistent.Settings) { s.MaxRetries = test.maxRetries })
				require.Equal(t, test.want, w.fail(test.cfg, test.err, nil))
				require.Equal(t, []string{parkedByWorker + "broken"}, w.parkedReasons(stream))
			})
		})
	}
}

// After the timeout the server would take the message back, and the late reply would cost it another retry.
func TestTheBackoffStaysWithinTheTimeoutOfTheGroup(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.createWithOneEvent(func(s *persistent.Settings) { s.MessageTimeout = 2 * time.Second })
		pauses := w.fail(persistent.Config{}, errors.New("broken"), nil)
		require.Len(t, pauses, 10)
		require.Equal(t, 1800*time.Millisecond, pauses[9])
	})
}

func TestAWorkerFollowsAnUpdateOfTheRetries(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.createWithOneEvent(func(s *persistent.Settings) { s.MaxRetries = 2 })
		pauses := w.fail(persistent.Config{RetryDelay: persistent.Never}, errors.New("broken"), func(n int) {
			if n == 1 {
				require.NoError(t, persistent.Update(t.Context(), w.client, stream, group, settingsWith(func(s *persistent.Settings) { s.MaxRetries = 5 })))
			}
		})
		require.Len(t, pauses, 1+6, "the updated group counts from 0 again")
		require.Equal(t, []string{parkedByWorker + "broken"}, w.parkedReasons(stream))
	})
}

// The server sends the messages again after each timeout, until the worker has no room for them and leaves the group.
func TestAWorkerThatHangsLogsThatItHasLeft(t *testing.T) {
	inWorlds(t, []setup{tcp41, grpc261}, func(t *testing.T, w *world) {
		w.add(slices.Repeat([]string{stream}, 20)...)
		notices := 0
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, persistent.Config{Stream: stream, Group: group, OnNotice: func(n persistent.Notice) {
			if n.Kind == persistent.NoticeWindowFull {
				notices++
			}
		}}, persistent.DefaultSettings())
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		require.NoError(t, sub.Run(ctx, 1, func(ctx context.Context, _ *persistent.Message) error {
			<-ctx.Done()
			return ctx.Err()
		}))
		_ = sub.Close()
		require.Equal(t, 1, notices)
		require.Contains(t, w.log.String(), "this worker has left the group")
	})
}
