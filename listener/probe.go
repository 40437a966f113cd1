package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// CatchUp blocks until every event that was stored before the call has been handled, by this instance or another. Use it
// for a startup probe, before switching to a rebuilt read model, and in tests. It does not wait for later events, so it
// also returns under constant writes. It works in every state, and in a listener that never runs. Skipped and parked
// events count as handled, and so do those before Config.From. Held events do not: if only they are missing, the error
// matches [ErrHeld].
//
// Give ctx a deadline, because CatchUp keeps waiting while no instance makes progress, or the store or the server is
// unavailable. The error then matches that of ctx, and names the oldest unhandled event and what this instance knows
// about the cause. CatchUp returns early if a retry cannot help: for example if access is denied, the checkpoint
// predates a restore ([ErrBeyondEnd], [eventstore.ErrHistoryChanged]), or Run has failed and the store has no leases. A
// handler must not call CatchUp on its own listener.
//
// If very many events that the handler does not get follow the checkpoint, one call may be too short to search them all. The
// next call continues where it has stopped.
//
// With a $ce- or $et- stream or an index, CatchUp also waits for events that the server has not linked or indexed yet.
// There are these limits:
//
//   - Finding events without a link requires read access to $all. Without it, the listener logs one warning and counts
//     only the links that exist. $by_category must have its default settings, and the stream must have at least one
//     link left unless it never had any. The link that it writes for a soft
//     delete counts only once it exists.
//   - The server does not tell how far a user-defined index has got. CatchUp assumes that it is as far as the built-in
//     indexes, which is not true while the server is building it. Each poll also makes the server sort that index.
//   - A client that reads from a follower misses the events that the follower does not have yet.
func (l *Listener) CatchUp(ctx context.Context) error {
	if l.pauser.isInside(ctx) {
		return l.cfg.invalid("a handler cannot call CatchUp on its own listener")
	}
	if err := l.prober.catchUp(ctx); err != nil {
		return l.prober.failed("catch up", err)
	}
	return nil
}

// Check returns nil if no unhandled event is older than maxBehind. Otherwise its error names the oldest one, like that of
// [Listener.CatchUp], whose rules and limits apply. It also fails if it cannot read the checkpoint or the events, so give
// ctx a deadline. Ages include any skew between this machine's clock and the server's.
//
// Check is cheap enough for a probe every second: it makes a few small reads, and does not search the same events twice.
// An instance that is not handling events sees the stored checkpoint, so maxBehind should exceed [Config.SaveAfter].
func (l *Listener) Check(ctx context.Context, maxBehind time.Duration) error {
	limit := time.Now().Add(-maxBehind)
	m, err := l.prober.measure(ctx, l.prober.load)
	switch {
	case err != nil:
	case m.next != nil && l.storedAt(m.next).Before(limit):
		err = l.prober.explainNext(&m)
	case len(m.held.events) > 0 && m.held.events[0].Created.Before(limit):
		err = m.held.explain()
	default:
		return nil
	}
	return l.prober.failed(fmt.Sprint("check for events older than ", maxBehind), err)
}

// prober measures the read model for CatchUp, Check and Status.
type prober struct {
	finder
	tracker *tracker
	heldLog *heldLog
	parts   []*Listener
	report  func() Status // without requests
	isTx    bool          // only the store knows the checkpoint, because another process may have reset it

	refreshing sync.Mutex    // guards the fields below
	state      chan struct{} // snapshot.changed at the last refresh
	freshUntil time.Time
}

// readModel says which events are handled.
type readModel struct {
	at    history.Point // of the slowest partition
	held  *heldSet
	parts []history.Point // nil without partitions
}

// measurement is a read model with what it lacks.
type measurement struct {
	*readModel // nil if it could not be loaded
	finding
}

func (p *prober) load(ctx context.Context) (*readModel, error) {
	now := p.tracker.snapshot()
	if p.parts != nil {
		return p.loadPartitions(ctx)
	}
	if now.isSubscribed && !p.isTx {
		return now.readModel(), nil
	}
	at, held, err := p.heldLog.stored(ctx)
	if err != nil {
		return nil, err
	}
	return &readModel{at: at, held: held}, nil
}

// measure returns a panic of the store as an error.
func (p *prober) measure(ctx context.Context, load func(context.Context) (*readModel, error)) (m measurement, err error) {
	ctx = bookkeeping.Mark(ctx)
	err = invoke.Handler(func() (err error) {
		m.readModel, err = load(ctx)
		if err == nil {
			m.finding, err = p.find(ctx, m.readModel)
		}
		return err
	})
	return m, err
}

func (p *prober) catchUp(ctx context.Context) error {
	var goal *finding // the first one
	var reason error
	longest := lastPoll * time.Duration(min(1+len(p.parts)/2, 5)) // it loads a checkpoint for each partition
	for polls := pause.Doubling(firstPoll, longest); ctx.Err() == nil; _ = pause.For(ctx, polls.NextBackOff()) {
		now := p.tracker.snapshot()
		m, err := p.measure(ctx, p.load)
		if err == nil {
			goal = cmp.Or(goal, &m.finding)
			err = p.lacks(ctx, &m, goal)
		}
		switch {
		case err == nil, isFinal(err), isOtherHistory(err), errors.Is(err, errors.ErrUnsupported), errors.As(err, new(*PanicError)):
			return err
		case !now.isRunning && now.runErr != nil && !p.hasLeases():
			return fmt.Errorf("the listener has failed: %w", now.runErr)
		case reason == nil || ctx.Err() == nil: // an interrupted read says less than the one before it
			reason = err
		}
	}
	if reason == nil {
		return ctx.Err()
	}
	return fmt.Errorf("%w; %w", ctx.Err(), reason)
}

// lacks returns an error if the read model lacks an event that goal includes.
func (p *prober) lacks(ctx context.Context, m *measurement, goal *finding) error {
	if m.next != nil && goal.includes(m.next) {
		return p.explainNext(m)
	}
	if len(m.held.events) == 0 {
		return nil
	}
	at := m.held.events[0].At
	isIncluded := !ordering.After(at, goal.end)
	number, isLink := at.Number()
	if isLink && !isIncluded && !goal.logEnd.IsStart() { // a projection may have linked an earlier event late
		link, err := p.client.ReadEvent(ctx, p.cfg.Stream, eventstore.At(number), eventstore.Options(p.cfg.CallOptions...), eventstore.RawLinks())
		if err != nil {
			return err
		}
		isIncluded = goal.includes(&link)
	}
	if isIncluded {
		return m.held.explain()
	}
	return nil
}

func (s *heldSet) explain() error {
	return fmt.Errorf("the oldest unhandled event is %v old: %w", ageOf(s.events[0].Created), s.events[0].err())
}

func (p *prober) explainNext(m *measurement) error {
	err := fmt.Errorf("the oldest unhandled event, %v, is %v old, and the checkpoint is at %d%% of %q",
		targetOf(m.next), ageOf(p.storedAt(m.next)), int(100*fraction(m.at.Checkpoint, m.end)), p.cfg.Stream)
	const advice = "the server has not linked or indexed the event yet, so check that its projections or indexes are running"
	switch {
	case m.isUnderived:
		return fmt.Errorf("%w; %s", err, advice)
	case p.index().Name != "" && !p.index().IsUserDefined(): // the event was found in the log
		return fmt.Errorf("%w; either the listener is behind, or %s", err, advice)
	}
	return err
}

func ageOf(t time.Time) time.Duration { return max(0, time.Since(t).Round(time.Millisecond)) }

// failed adds to an error what this instance knows about the cause. The result does not match Status.LastError.
func (p *prober) failed(operation string, err error) error {
	s := p.report()
	facts := []string{"this instance is " + s.State.String(), s.Problem, s.Stuck}
	if s.LastError != nil {
		facts = append(facts, fmt.Sprintf("%.500s", s.LastError.Error()))
	}
	facts = slices.DeleteFunc(facts, func(fact string) bool { return fact == "" })
	return fmt.Errorf("listener %q: %s: %w (%s)", p.cfg.Name, operation, err, strings.Join(facts, ": "))
}

const (
	refreshTimeout  = time.Second // half of it is for the store
	refreshInterval = time.Second
	refreshRest     = 5 // after a slow refresh, the next one waits this many times as long as it took
)

// refresh measures the read model for Status, unless the listener is subscribed or another call has just done that.
func (p *prober) refresh() {
	now, began := p.tracker.snapshot(), time.Now()
	if now.isSubscribed || !p.refreshing.TryLock() {
		return
	}
	defer p.refreshing.Unlock()
	if now.changed == p.state && began.Before(p.freshUntil) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), refreshTimeout)
	defer cancel()
	m, err := p.measure(ctx, func(ctx context.Context) (*readModel, error) {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout/2)
		defer cancel()
		model, err := p.load(ctx)
		if err != nil {
			model = cmp.Or(now.readModel(), &readModel{at: history.Point{Checkpoint: p.cfg.From}, held: noneHeld})
		}
		return model, nil
	})
	p.tracker.noteMeasured(now.changed, began, &m, err)
	p.state, p.freshUntil = now.changed, time.Now().Add(max(refreshInterval, refreshRest*time.Since(began)))
}
