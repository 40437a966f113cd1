package runner

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/listener/internal/handler"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// Job passes single events to a handler while the listener is paused, with the retries of Config.OnFailure. Package
// jobs builds patches and replays on it.
type Job struct{ blank step }

// NewPatch returns a job that calls h, and that never skips an event. It calls beforeRetry before each backoff.
func (r *Runner) NewPatch(h handler.Handler, beforeRetry func(ctx context.Context, wait time.Duration)) *Job {
	saveEarlier := func(ctx context.Context, wait time.Duration, _ error) error {
		beforeRetry(ctx, wait)
		return nil
	}
	to := &plainSink{sinks: r.sinks, caller: handler.NewCaller(h)}
	return &Job{step{retrier: &r.retrier, sink: to, stepHooks: stepHooks{saveEarlier: saveEarlier}, mustNotSkip: true}}
}

// NewReplay returns a job that calls the listener's own handler, and has the checkpoint of ReplayFailed.
func (r *Runner) NewReplay() (*Job, error) {
	to, err := r.sinks.open(r.cfg.ReplayName(), r.cfg.Store, r.caller)
	return &Job{step{retrier: &r.retrier, sink: to, isReplay: true}}, err
}

// Handle passes e, which follows the position after, to the handler. It returns the new position, and whether the
// handler has succeeded. A transaction stores that position.
func (j *Job) Handle(ctx context.Context, after eventstore.Checkpoint, e eventstore.ResolvedEvent) (history.Point, bool, error) {
	s := j.blank
	s.before.At = after
	s.events = []eventstore.ResolvedEvent{e}
	err := s.do(ctx, ctx)
	return s.result.point, s.result.handled > 0, err
}

// Pass is like Handle, but does not call the handler.
func (j *Job) Pass(ctx context.Context, after eventstore.Checkpoint, e eventstore.ResolvedEvent) (history.Point, error) {
	p, err := j.blank.sink.skipTo(ctx, states.Expected{At: after}, history.After(&e), nil)
	return p.point, err
}

// Save stores the position of a replay, unless a transaction has done so.
func (j *Job) Save(ctx context.Context, at history.Point) error {
	return j.blank.sink.save(ctx, states.Plain(at))
}

// UntilStoreWorks calls f until it returns no outage, or ctx is done. Meanwhile the status shows the outage.
func (r *Runner) UntilStoreWorks(ctx context.Context, f func() error) error {
	return r.untilStoreWorks(ctx, ctx, f)
}
