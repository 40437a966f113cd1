package runner

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/upcoming"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/timing"
	"github.com/goeventstore/eventstore/subscription"
)

// serial is the loop of a session without Config.Parallel. It hands the handler one batch after another.
type serial struct {
	*session
	hooks stepHooks                  // made once, because that allocates
	next  gathered                   // during readAhead, it belongs to the goroutine that reads
	spare []eventstore.ResolvedEvent // the slice of the previous batch, kept for reuse

	upcoming upcoming.Events // what the handler can see of the next events
}

func newSerial(s *session) *serial {
	return &serial{session: s, hooks: stepHooks{saveEarlier: s.saveBeforeRetry, betweenAttempts: s.retryHeld}}
}

// loop receives events, passes them to the handler, and saves the checkpoint when that is due. It returns when the
// listener stops or pauses, or an error ends this subscription.
func (s *serial) loop(ctx context.Context) error {
	ctx = upcoming.With(ctx, &s.upcoming)
	defer func() { s.cancelWait() }()
	s.stopSaveTimer()
	s.onNotice = func(n subscription.Notice) { s.receiveNotice(ctx, n) }

	for {
		err := s.retryHeld(ctx)
		if err != nil {
			return err
		}

		err = s.gather()
		switch {
		case s.deliveryCtx.Err() != nil:
			// We are stopping. If no event awaits handling, it is safe to checkpoint past the filtered-out ones.
			if len(s.next.events) == 0 && s.next.err == nil {
				_ = s.advancePastFiltered(ctx) // a failure only means that we read these events again
			}
			return s.deliveryCtx.Err()
		case err == nil && len(s.next.events) > 0:
			err = s.handleBatch(ctx)
		case s.waitCtx.Err() != nil && errors.Is(err, s.waitCtx.Err()):
			// The save timer has fired. Move the checkpoint past any filtered-out events, so that the save covers them.
			err = s.advancePastFiltered(ctx)
		}
		if err != nil {
			return err
		}

		err = s.deliveryError(ctx)
		if err != nil {
			return err
		}
		err = s.saveIfDue(ctx, s.waitCtx.Err() != nil)
		if err != nil {
			return err
		}
	}
}

// handleBatch handles the events that were collected in s.next. It then reports the subscription's state changes, such
// as "caught up", that arrived during the collection. They must be reported after the events that preceded them.
func (s *serial) handleBatch(ctx context.Context) error {
	events, notices := s.next.events, s.next.notices
	s.next = gathered{events: s.spare[:0], err: s.next.err}
	s.tracker.RecordTaken(len(events), &events[0])

	handle := func() error { return s.handleEvents(ctx, events) }
	var err error
	if s.readsAhead() && len(notices) == 0 {
		err = s.readAhead(s.sink.batching(), handle)
	} else {
		err = handle()
	}

	clear(events)
	s.spare = events
	if len(s.next.events) == 0 {
		notices = append(notices, s.next.notices...)
		s.next.notices = nil
	}

	err = cmp.Or(err, s.deliveryError(ctx))
	if err != nil {
		return err
	}
	for _, n := range notices {
		s.reportNotice(ctx, n)
	}
	return nil
}

func (s *serial) readsAhead() bool { return s.sink.batching().readsAhead && !s.isCaughtUp }

// handleEvents takes steps until the checkpoint has passed all events.
func (s *serial) handleEvents(ctx context.Context, events []eventstore.ResolvedEvent) error {
	var later []eventstore.ResolvedEvent
	if !s.sink.batching().readsAhead { // otherwise another goroutine may be receiving
		later = s.reader.sub.Arrived()
	}
	s.upcoming.Show(events, later)
	defer s.upcoming.Hide()

	for {
		events = s.dropPassed(events)
		if len(events) == 0 {
			return nil
		}

		st := s.newStep(events)
		st.stepHooks = s.hooks
		err := st.do(ctx, s.deliveryCtx)
		if err != nil {
			return err
		}

		events = events[st.result.events:]
		s.recordStep(&st)
		err = s.deliveryError(ctx)
		if err != nil {
			return err
		}
	}
}

// dropPassed returns the events that the checkpoint has not passed. The checkpoint jumps ahead of our events when a
// transaction finds that another process has handled them. Every batch comes here before each step, so the sinks and
// the held events never get an event twice.
func (s *serial) dropPassed(events []eventstore.ResolvedEvent) []eventstore.ResolvedEvent {
	passed := 0
	for passed < len(events) && eventinfo.IsPassed(&events[passed], s.position()) {
		passed++
	}
	if passed > 0 {
		s.tracker.Advance(s.cursor.Point(), passed, 0, 0)
	}
	return events[passed:]
}

// recordStep moves the cursor past the events that a step has handled, skipped or held, and updates the status.
func (s *serial) recordStep(done *step) {
	p := &done.result
	// Record the outcome before we publish the new position, because callers that wait for it then look the outcome up.
	done.recordForWaitFor()
	s.moveCursor(p.point, p.events, p.isSaved)
	s.tracker.Advance(p.point, p.events, p.handled, p.givenUp)
}

// lastEventIDTimeout limits how long a listener that is shutting down waits for an event ID. Its final checkpoint
// includes the ID of the last event that it covers. If that event was filtered out, we must ask the server.
const lastEventIDTimeout = time.Second

// advancePastFiltered moves the checkpoint past filtered-out events, so that the next session need not read them again.
func (s *serial) advancePastFiltered(ctx context.Context) error {
	// Do nothing while we are busy with a backlog, because the handled events move the checkpoint anyway. Moving it
	// past a filtered-out event would cost an extra request, to fetch that event's ID.
	isCatchingUp := s.cursor.IsUnsaved() && !s.isCaughtUp && s.deliveryCtx.Err() == nil
	if !s.cfg.SelectsEvents() || isCatchingUp {
		return nil
	}

	marking, cancel := timing.WithGrace(s.deliveryCtx, lastEventIDTimeout)
	defer cancel()
	to, isDue := s.reader.pastFiltered(s.deliveryCtx, marking)
	if !isDue || !ordering.After(to.Checkpoint, s.position()) {
		return nil
	}

	p, err := s.sink.skipTo(ctx, s.expected(), to, nil)
	if err != nil {
		if stopError(ctx, err) != nil {
			return err
		}
		s.tracker.RecordProblem(problems.SaveFails, err)
		s.reader.passAgain(s.position())
		return nil
	}

	s.moveCursor(p.point, 0, p.isSaved)
	s.tracker.MoveTo(p.point)
	return nil
}
