package repair

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

const logEvery = 10 * time.Second

type verification[T any] struct {
	job[T]
	checked, different, rejected int
	loggedAt                     time.Time
}

// Verify implements listener.Verify.
func Verify[T any](ctx context.Context, m Model[T], named []string, yield func(Difference, error) bool) {
	v := &verification[T]{job: job[T]{Model: m, streams: newStreamList(named)}, loggedAt: time.Now()}
	stop := func(err error) {
		yield(Difference{}, fmt.Errorf("listener %q: verify: stopped after %d streams: %w", m.Settings.Name, v.checked, err))
	}

	if len(named) == 0 {
		err := v.listStreams(ctx)
		if err != nil {
			stop(err)
			return
		}
	}

	for _, stream := range v.streams.names {
		rows, err := v.rebuild(ctx, stream)
		if err != nil && !isRejection(err) {
			stop(err)
			return
		}
		v.checked++
		shouldContinue := true
		switch {
		case err != nil:
			v.rejected++
			shouldContinue = yield(Difference{Stream: stream}, fmt.Errorf("listener %q: verify %q: %w", m.Settings.Name, stream, err))
		case rows.Stored != rows.Rebuilt:
			v.different++
			shouldContinue = yield(rows, nil)
		}
		if !shouldContinue {
			return
		}

		if v.isLogDue() {
			v.loggedAt = time.Now()
			v.logger().InfoContext(ctx, "a listener is verifying its rows", slog.Int("percent", 100*v.checked/len(v.streams.names)))
		}
	}
	v.logger().InfoContext(ctx, "a listener has verified its rows")
}

// listStreams reads the global log to find the listener's streams, except those created after Verify was called.
func (v *verification[T]) listStreams(ctx context.Context) error {
	cfg := v.Settings
	var listedTo, end eventstore.Checkpoint
	for {
		// Get a scan, which tells us where the global log ends. Keep it, so that we can check for a reconnect below.
		var first *scan
		err := v.withScan(ctx, func(s *scan) error {
			first = s
			return nil
		})
		if err != nil {
			return err
		}
		if end.IsStart() {
			end = first.end
		}

		for e, err := range cfg.Client.ReadAll(ctx, listedTo, cfg.PageOptions()...) {
			if err != nil || ordering.After(e.Checkpoint(), end) {
				return err
			}
			listedTo = e.Checkpoint()
			if !v.streams.has(e.Original().Stream) {
				v.streams.add(e.Original().Stream)
			}
			// Remember that we saw e in the global log. Otherwise verifying its stream would have to search for it.
			v.streams.record(&e)

			if v.isLogDue() {
				v.loggedAt = time.Now()
				cfg.Logger.InfoContext(ctx, "a listener is listing the streams to verify", slog.String("listener", cfg.Name),
					slog.Int("percent", percentOfLog(listedTo, end)))
			}
		}

		// We are done, unless we have reconnected. The new node may lag and lack the last events, so keep reading.
		if first.checkConnection() == nil {
			return nil
		}
	}
}

func (v *verification[T]) isLogDue() bool { return time.Since(v.loggedAt) >= logEvery }

func percentOfLog(at, end eventstore.Checkpoint) int {
	part, _ := at.Position()
	whole, _ := end.Position()
	return int(100 * part.Commit / max(whole.Commit, 1))
}

func (v *verification[T]) logger() *slog.Logger {
	return v.Settings.Logger.With(slog.String("listener", v.Settings.Name),
		slog.Int("streams", v.checked), slog.Int("different", v.different), slog.Int("refused", v.rejected))
}
