package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// reportedBuildStore is the store of a build of the model "lots".
type reportedBuildStore struct{ listener.Store }

func (reportedBuildStore) Model() *settings.Model {
	return &settings.Model{Name: "lots", Lineage: "lots_v1_first", Upkeep: func(context.Context) error { return nil }}
}

func takingASecond(ctx context.Context, _ eventstore.ResolvedEvent) error {
	return pause.For(ctx, time.Second)
}

func TestAReportSaysWhenABuildStartedAndCaughtUp(t *testing.T) {
	for _, partitions := range []int{0, 2} {
		t.Run(fmt.Sprint(partitions, " partitions"), func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				cfg := listener.Config{Name: "b", Stream: "s", Partitions: partitions, NoLease: true, Store: reportedBuildStore{listener.MemoryStore()}}
				reported := func() checkpoints.Build {
					r, _ := lastReport(t, c, "b")
					return *r.Listener.Build
				}
				now := func() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

				write(t, c, 0, 15)
				want := checkpoints.Build{Model: "lots", Lineage: "lots_v1_first", Started: now()}
				stop := startReporter(t, c, cfg, takingASecond)
				time.Sleep(9 * time.Second)
				require.Equal(t, want, reported())

				time.Sleep(20 * time.Second)
				want.CaughtUp = reported().CaughtUp
				require.WithinRange(t, want.CaughtUp, want.Started.Add(13*time.Second), want.Started.Add(25*time.Second))

				// Later reports of the same run keep both times.
				write(t, c, 15, 1)
				time.Sleep(40 * time.Second)
				require.NoError(t, stop())
				require.Equal(t, want, reported())

				// A run that does not catch up keeps the time of the last run that did.
				write(t, c, 16, 1)
				want.Started = now()
				stop = startReporter(t, c, cfg, func(context.Context, eventstore.ResolvedEvent) error { return errors.New("poison") })
				time.Sleep(9 * time.Second)
				require.NoError(t, stop())
				require.Equal(t, want, reported())

				stop = startReporter(t, c, cfg, handleNothing)
				time.Sleep(9 * time.Second)
				require.NoError(t, stop())
				require.True(t, reported().CaughtUp.After(reported().Started))
			})
		})
	}
}

func TestTheReportOfAnotherListenerHasNoBuild(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		stop := startReporter(t, c, listener.Config{Name: "lots_v1_k3x7q2ab", Stream: "s"}, handleNothing)
		time.Sleep(3 * time.Second)
		require.NoError(t, stop())
		r, _ := lastReport(t, c, "lots_v1_k3x7q2ab")
		require.Nil(t, r.Listener.Build)
	})
}

// catchUpMessages runs listeners of the stream "s" with the given number of events for three minutes, and returns what
// they have logged about catching up.
func catchUpMessages(t *testing.T, events int, h listener.Handler, configs ...listener.Config) (lines []string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		log := new(locked.Text)
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
		write(t, c, 0, events)
		for i := range configs {
			cfg := configs[i]
			cfg.Name = "b"
			cfg.Stream = "s"
			if cfg.Store == nil {
				cfg.Store = listener.StreamStore(c, "checkpoint-")
			}
			l, err := listener.New(c, cfg, h)
			require.NoError(t, err)
			stop := start(t, l)
			defer func() { require.NoError(t, stop()) }() //nolint:gocritic // all run until the end
		}
		time.Sleep(3 * time.Minute)

		for line := range strings.Lines(log.String()) {
			if strings.Contains(line, "is catching up") || strings.Contains(line, "has caught up") {
				lines = append(lines, line)
			}
		}
	})
	return lines
}

func TestALongCatchUpLogsItsProgress(t *testing.T) {
	for name, c := range map[string]struct {
		configs []listener.Config
		attrs   string
	}{
		"a build":        {[]listener.Config{{Store: reportedBuildStore{listener.MemoryStore()}, NoLease: true}}, "listener=b model=lots"},
		"with a standby": {[]listener.Config{{}, {}}, "listener=b"},
		"partitions":     {[]listener.Config{{Partitions: 3}}, "listener=b own_partitions=3"},
	} {
		t.Run(name, func(t *testing.T) {
			lines := catchUpMessages(t, 150, takingASecond, c.configs...)
			require.Len(t, lines, 5)

			progress := regexp.MustCompile(`level=INFO msg="a listener is catching up" ` + c.attrs + ` percent=(\d+) remaining=(\w+)\n`)
			for i, seconds := range []float64{10, 30, 70, 130} {
				m := progress.FindStringSubmatch(lines[i])
				require.NotNil(t, m, lines[i])
				percent, err := strconv.Atoi(m[1])
				require.NoError(t, err)
				require.InDelta(t, 100*seconds/150, percent, 5, lines[i])
				remaining, err := time.ParseDuration(m[2])
				require.NoError(t, err)
				require.InEpsilon(t, 150-seconds, remaining.Seconds(), 0.4, lines[i])
			}
			require.Contains(t, lines[4], `level=INFO msg="a listener has caught up" `+c.attrs+"\n")
		})
	}
}

func TestAShortCatchUpLogsNothing(t *testing.T) {
	require.Empty(t, catchUpMessages(t, 7, takingASecond, listener.Config{}))
}

func TestAStuckListenerDoesNotKeepLoggingProgress(t *testing.T) {
	failing := func(_ context.Context, e eventstore.ResolvedEvent) error {
		if e.Event.Number == 5 {
			return errors.New("poison")
		}
		return nil
	}
	require.Empty(t, catchUpMessages(t, 10, failing, listener.Config{}))
}
