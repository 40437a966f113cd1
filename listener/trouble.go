package listener

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/logtopic"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

var (
	// ErrStoreUnavailable means that a database is temporarily unavailable. A [TxStore] returns it, and a handler can
	// return it for a database or service of its own. The listener then retries with backoff, and [Config.OnFailure]
	// does not apply.
	ErrStoreUnavailable = errors.New("the store is not available")
	// ErrCommitRefused means that the database refused to commit what a handler wrote. See [TxStore].
	ErrCommitRefused = errors.New("the database has refused what the handler wrote")
)

// storeError is an error of the store. It says nothing about the events, so that Config.OnFailure does not apply.
type storeError struct{ err error }

func (e storeError) Error() string { return e.err.Error() }
func (e storeError) Unwrap() error { return e.err }

func isStoreError(err error) bool {
	var s storeError
	return errors.As(err, &s)
}

// isFinal reports whether an error of a store stays the same when the request is repeated.
func isFinal(err error) bool {
	for _, target := range []error{
		eventstore.ErrClosed, eventstore.ErrArgument, eventstore.ErrAccessDenied, eventstore.ErrReadOnly,
		eventstore.ErrStreamDeleted, errNotCheckpoint,
	} {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// mayPass reports whether an error that has ended a subscription can end by itself. The subscription has dealt with
// most of them, unless the client has a limit for attempts.
func mayPass(err error) bool {
	return eventstore.Retryable(err) || errors.Is(err, eventstore.ErrRetriesExhausted)
}

// problem is something that keeps a listener from its work. Each is logged when it begins, and then after growing
// pauses until it is solved.
type problem int

// The problems. Status has the first one that exists.
const (
	leaseTaken problem = iota
	leaseFails
	storeFails
	streamFails
	handlerHangs
	saveHangs
	holdsTooMany
	handlerFails
	saveFails
	renewFails
	eventsHeld
	streamEmpty
	problemCount
)

// problemTexts has the description of each problem, and what the listener does about it. A StreamStore saves the
// description in its records, so that text is part of a stored format.
var problemTexts = [problemCount]struct{ what, next string }{
	handlerFails: {"the handler fails", "the listener retries according to Config.OnFailure"},
	holdsTooMany: {"too many events are held", "the listener waits until the handler accepts held events; deploy a fix"},
	eventsHeld:   {"events are held", "the listener handles the other keys, and retries the held ones every minute"},
	handlerHangs: {"the handler hangs", "the listener waits for the handler to return"},
	storeFails:   {"the store cannot be used", "the listener retries until the store recovers"},
	saveFails:    {"the checkpoint cannot be saved", "the listener keeps handling events and retries the save"},
	saveHangs:    {"the store hangs", "the listener waits until the checkpoint is saved"},
	renewFails:   {"the lease cannot be renewed", "the listener retries, and stops handling events before the lease expires"},
	leaseTaken:   {"the listener waits for the lease", "the listener will start once it has acquired the lease"},
	leaseFails:   {"this instance has no lease", "the listener handles no events until it has acquired the lease"},
	streamFails:  {"the stream cannot be followed", "the listener keeps trying to resubscribe"},
	streamEmpty:  {"the stream has no events", "the listener waits for the first event"},
}

// problemTopics lets the log handler of chief/readside recognize the problems that it reports itself.
var problemTopics = [problemCount]logtopic.Topic{handlerFails: logtopic.HandlerFailure, leaseTaken: logtopic.LeaseWait}

// problems has the problems of a listener, and logs them. Its methods are safe for concurrent use.
type problems struct {
	cfg   *Config
	exist atomic.Uint32 // a bit for each problem that exists

	mu         sync.Mutex // guards the fields below
	reminders  [problemCount]throttle.Reminder
	since      [problemCount]time.Time // when each problem began
	events     [problemCount]string    // on which the listener is stuck, if a problem has one
	wasUnnamed [problemCount]bool      // the last warning has named no event
	emptyErr   error                   // why the stream has no events
	leaseOwner leaseOwner              // the instance that has the lease, while this one waits for it
}

// describe sets the texts of the first problem that exists.
func (ps *problems) describe(s *Status) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	exist := ps.exist.Load()
	if exist != 0 {
		p := problem(bits.TrailingZeros32(exist))
		s.Problem, s.Next, s.ProblemSince = problemTexts[p].what, ps.next(p), ps.since[p]
	}
	for p := range problemCount {
		if ps.has(p) {
			s.Stuck = cmp.Or(s.Stuck, ps.events[p])
		}
	}
}

// setEvent names the event of a problem that is about to be reported.
func (ps *problems) setEvent(p problem, name string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.events[p] = name
}

func (ps *problems) setLeaseOwner(o leaseOwner) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.leaseOwner = o
}

func (ps *problems) has(p problem) bool { return ps.exist.Load()&(1<<p) != 0 }

// forget removes problems without logging that they are solved.
func (ps *problems) forget(list ...problem) {
	for _, p := range list {
		ps.exist.And(^uint32(1 << p))
		ps.setEvent(p, "")
	}
}

func (ps *problems) forgetAll() { ps.exist.Store(0) }

// next says what the listener does about a problem. ps.mu must be locked.
func (ps *problems) next(p problem) string {
	if p == leaseTaken {
		return ps.leaseOwner.next()
	}
	return problemTexts[p].next
}

// report logs a problem if that is due.
//
//nolint:contextcheck,nolintlint // the context only carries the topic; contextcheck reads this line itself
func (ps *problems) report(p problem, err error) {
	ps.mu.Lock()
	due, since := ps.reminders[p].Due()
	isNew := !since.Equal(ps.since[p])
	ps.since[p] = since
	next, event := ps.next(p), ps.events[p]
	isNamedNow := ps.wasUnnamed[p] && event != "" // a batch has failed before the listener knew why
	due = due || isNamedNow
	if due {
		ps.wasUnnamed[p] = event == ""
	}
	ps.mu.Unlock()
	ps.exist.Or(1 << p)
	if !due {
		return
	}
	log, name, what := ps.cfg.Logger, slog.String("listener", ps.cfg.Name), slog.String("problem", problemTexts[p].what)
	began, then := slog.Time("since", since), slog.String("next", next)
	ctx := logtopic.With(context.Background(), problemTopics[p])
	switch {
	case event != "":
		log.WarnContext(ctx, "a listener has a problem", name, what, slog.String("event", event), began, slog.Any("err", err), then, invoke.Stack(err))
	case p != leaseTaken:
		log.WarnContext(ctx, "a listener has a problem", name, what, began, slog.Any("err", err), then, invoke.Stack(err))
	case isNew: // a warning, because the default logger drops lower levels, and the owner may have crashed
		log.WarnContext(ctx, "a listener is waiting", name, what, began, then, slog.String("advice", ps.cfg.leaseAdvice()))
	default: // the owner is alive, and waiting is the usual state of all instances but one
		log.InfoContext(ctx, "a listener is waiting", name, what, began, then)
	}
}

// logEnd logs the error with which Run of a listener or a fan-out returns, because programs often call Run in a goroutine
// and drop its result. A closed client is how programs end.
func logEnd(log *slog.Logger, err error) {
	if err != nil && !errors.Is(err, eventstore.ErrClosed) {
		log.Error("a listener or fan-out stopped with an error", slog.Any("err", err), invoke.Stack(err))
	}
}

// noteEmptyStream is called when the stream has no events, although a projection of the server writes it. The
// subscription has logged that.
func (ps *problems) noteEmptyStream(err error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	_, ps.since[streamEmpty] = ps.reminders[streamEmpty].Due()
	ps.exist.Or(1 << streamEmpty)
	ps.emptyErr = err
}

// remindOfEmptyStream logs again that the stream has no events, if that is due.
func (ps *problems) remindOfEmptyStream() {
	ps.mu.Lock()
	err := ps.emptyErr
	ps.mu.Unlock()
	if ps.has(streamEmpty) {
		ps.report(streamEmpty, err)
	}
}

// solved notes that a problem does not exist any more.
func (ps *problems) solved(p problem) {
	if !ps.has(p) {
		return // the usual case
	}
	ps.forget(p)
	ps.mu.Lock()
	since, existed := ps.reminders[p].Over()
	ps.mu.Unlock()
	if existed {
		ps.cfg.Logger.Info("a listener recovered from a problem", slog.String("listener", ps.cfg.Name),
			slog.String("problem", problemTexts[p].what), slog.Duration("after", time.Since(since)))
	}
}
