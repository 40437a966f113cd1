package repair

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// logEvery is the time between two logs of the progress.
const logEvery = 10 * time.Second

// verification is the state of one loop over the result of Verify.
type verification[T any] struct {
	job[T]
	listedTo, end               eventstore.Checkpoint // of the search for streams; both are Start if they were named
	streams, different, refused int
	named                       int
	loggedAt                    time.Time
}

// Verify implements listener.Verify.
func Verify[T any](ctx context.Context, m Model[T], named []string, yield func(Difference, error) bool) {
	v := &verification[T]{job: job[T]{Model: m}, named: len(named), loggedAt: time.Now()}
	for stream, err := range v.list(ctx, named) {
		var rows Difference
		if err == nil {
			rows, err = v.rebuild(ctx, stream)
		}
		if err != nil && !isRefusal(err) {
			yield(Difference{}, fmt.Errorf("listener %q: verify: stopped after %d streams: %w", m.Settings.Name, v.streams, err))
			return
		}
		v.streams++
		goesOn := true
		switch {
		case err != nil:
			v.refused++
			goesOn = yield(Difference{Stream: stream}, fmt.Errorf("listener %q: verify %q: %w", m.Settings.Name, stream, err))
		case rows.Stored != rows.Rebuilt:
			v.different++
			goesOn = yield(rows, nil)
		}
		if !goesOn {
			return
		}
		v.logProgress(ctx)
	}
	v.logger().InfoContext(ctx, "a listener has verified its rows")
}

// list returns the named streams, or else each stream of the category that has an event in the log.
func (v *verification[T]) list(ctx context.Context, named []string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, stream := range named {
			if !yield(stream, nil) {
				return
			}
		}
		if len(named) > 0 {
			return
		}
		err := v.searchLog(ctx, func(stream string) bool { return yield(stream, nil) })
		if err != nil {
			yield("", err)
		}
	}
}

// searchLog calls found once for each stream, until that returns false. It leaves out the streams that are newer than the call.
func (v *verification[T]) searchLog(ctx context.Context, found func(stream string) bool) error {
	cfg := v.Settings
	seen := make(map[string]struct{})
	for {
		var first *survey // at the beginning of this read
		err := v.withSurvey(ctx, func(s *survey) error {
			first = s
			return nil
		})
		if err != nil {
			return err
		}
		if v.end.IsStart() {
			v.end = first.end
		}
		for e, err := range cfg.Client.ReadAll(ctx, v.listedTo, cfg.PageOptions()...) {
			if err != nil || ordering.After(e.Checkpoint(), v.end) {
				return err
			}
			v.listedTo = e.Checkpoint()
			v.logProgress(ctx)
			_, isSeen := seen[e.Original().Stream]
			if isSeen {
				continue
			}
			stream := strings.Clone(e.Original().Stream)
			seen[stream] = struct{}{}
			if !found(stream) {
				return nil
			}
		}
		if first.checkConnection() == nil { // otherwise the read may have ended early, on a node that lags
			return nil
		}
	}
}

// logProgress logs how far the job is, if that is due.
func (v *verification[T]) logProgress(ctx context.Context) {
	if time.Since(v.loggedAt) >= logEvery {
		v.logger().InfoContext(ctx, "a listener is verifying its rows", slog.Int("percent", v.percent()))
		v.loggedAt = time.Now()
	}
}

func (v *verification[T]) percent() int {
	if v.named > 0 {
		return 100 * v.streams / v.named
	}
	at, _ := v.listedTo.Position()
	end, _ := v.end.Position()
	return int(100 * at.Commit / max(end.Commit, 1))
}

// logger returns a logger that adds the counts so far.
func (v *verification[T]) logger() *slog.Logger {
	return v.Settings.Logger.With(slog.String("listener", v.Settings.Name),
		slog.Int("streams", v.streams), slog.Int("different", v.different), slog.Int("refused", v.refused))
}
