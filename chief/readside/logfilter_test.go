package readside

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

func filteredLog() (*slog.Logger, *strings.Builder) {
	var out strings.Builder
	return slog.New(newLogFilter(slog.New(slog.NewTextHandler(&out, nil)))), &out
}

func TestLogFilterLogsEachProblemOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, out := filteredLog()
		for minute := 1; minute <= 2; minute++ {
			for range 3 {
				log.Warn("trouble", slog.String("problem", "one"))
				log.Warn("trouble", slog.String("problem", "two"))
				log.Warn("without a problem")
				log.Warn("of a handler", slog.Any("err", notRejectedError{errors.New("unavailable")}))
				log.Error("the end")
				time.Sleep(20 * time.Second)
			}
			require.Equal(t, 3*minute, strings.Count(out.String(), "\n"))
		}
	})
}

// The test names no message of the listener, so that it still checks the same thing after one is reworded.
func TestLogFilterDropsWhatWorkersLogThemselves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		_, err := client.AppendOne(t.Context(), "s", eventstore.Any, eventstore.EventData{Type: "t"})
		require.NoError(t, err)
		log, out := filteredLog()
		cfg := listener.Config{
			Name: "l", Stream: "s", Store: listener.StreamStore(client, "checkpoint-"), LeaseTTL: time.Minute,
			OnFailure: listener.RetryThenPark(3, "parked"), Logger: log,
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		ended := make(chan error)
		owners := []string{"works", "waits"}
		for _, cfg.Owner = range owners {
			l, err := listener.New(client, cfg, func(context.Context, eventstore.ResolvedEvent) error { return errors.New("refused") })
			require.NoError(t, err)
			go func() { ended <- l.Run(ctx) }()
			synctest.Wait()
		}
		for range owners {
			require.NoError(t, <-ended)
		}
		_, err = client.ReadEvent(t.Context(), "parked", eventstore.At(0))
		require.NoError(t, err)
		require.Empty(t, out.String())
	})
}
