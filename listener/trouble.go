package listener

import (
	"context"
	"errors"
	"log/slog"
	"math/bits"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/logtopic"
)

var (
	// ErrStoreUnavailable means that a database is temporarily unavailable. A [TxStore] returns it, and a handler can
	// return it for a database or service of its own. The listener then retries with backoff, and [Config.OnFailure]
	// does not apply.
	ErrStoreUnavailable = errors.New("the store is not available")
	// ErrCommitRefused means that the database refused to commit what a handler wrote. See [TxStore].
	ErrCommitRefused = errors.New("the store has refused the transaction")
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
	handlerFails
	saveFails
	renewFails
	streamEmpty
	problemCount
)

// problemTexts has the description of each problem, and what the listener does about it. A StreamStore saves the
// description in its records, so that text is part of a stored format.
var problemTexts = [problemCount]struct{ what, next string }{
	handlerFails: {"the handler fails", "the listener retries according to Config.OnFailure"},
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

// describeProblem sets the texts of the first problem that exists while Run is running. l.mu must be locked.
func (l *Listener) describeProblem(s *Status) {
	exist := l.problems.Load()
	if exist == 0 || !l.running {
		return
	}
	p := problem(bits.TrailingZeros32(exist))
	s.Problem, s.Next, s.ProblemSince = problemTexts[p].what, l.next(p), l.problemsSince[p]
}

// next says what the listener does about a problem. l.mu must be locked.
func (l *Listener) next(p problem) string {
	if p == leaseTaken {
		return l.leaseOwner.next()
	}
	return problemTexts[p].next
}

// report logs a problem if that is due.
//
//nolint:contextcheck,nolintlint // the context only carries the topic; contextcheck reads this line itself
func (l *Listener) report(p problem, err error) {
	l.mu.Lock()
	due, since := l.reminders[p].Due()
	isNew := !since.Equal(l.problemsSince[p])
	l.problemsSince[p] = since
	next := l.next(p)
	l.mu.Unlock()
	l.problems.Or(1 << p)
	if !due {
		return
	}
	log, name, what := l.cfg.Logger, slog.String("listener", l.cfg.Name), slog.String("problem", problemTexts[p].what)
	began, then := slog.Time("since", since), slog.String("next", next)
	ctx := logtopic.With(context.Background(), problemTopics[p])
	switch {
	case p != leaseTaken:
		log.WarnContext(ctx, "a listener has a problem", name, what, began, slog.Any("err", err), then)
	case isNew: // a warning, because the default logger drops lower levels, and the owner may have crashed
		log.WarnContext(ctx, "a listener is waiting", name, what, began, then, slog.String("advice", l.leaseAdvice()))
	default: // the owner is alive, and waiting is the usual state of all instances but one
		log.InfoContext(ctx, "a listener is waiting", name, what, began, then)
	}
}

// logEnd logs the error with which Run of a listener or a fan-out returns, because programs often call Run in a goroutine
// and drop its result. A closed client is how programs end.
func logEnd(log *slog.Logger, err error) {
	if err != nil && !errors.Is(err, eventstore.ErrClosed) {
		log.Error("a listener or fan-out stopped with an error", slog.Any("err", err))
	}
}

// noteEmptyStream is called when the stream has no events, although a projection of the server writes it. The
// subscription has logged that.
func (l *Listener) noteEmptyStream(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, l.problemsSince[streamEmpty] = l.reminders[streamEmpty].Due()
	l.problems.Or(1 << streamEmpty)
	l.emptyErr, l.status.LastError = err, err
}

// remindOfEmptyStream logs again that the stream has no events, if that is due.
func (l *Listener) remindOfEmptyStream() {
	l.mu.Lock()
	err := l.emptyErr
	l.mu.Unlock()
	if l.problems.Load()&(1<<streamEmpty) != 0 {
		l.report(streamEmpty, err)
	}
}

// solved notes that a problem does not exist any more.
func (l *Listener) solved(p problem) {
	if l.problems.Load()&(1<<p) == 0 {
		return // the usual case
	}
	l.problems.And(^uint32(1 << p))
	l.mu.Lock()
	since, existed := l.reminders[p].Over()
	l.mu.Unlock()
	if existed {
		l.cfg.Logger.Info("a listener recovered from a problem", slog.String("listener", l.cfg.Name),
			slog.String("problem", problemTexts[p].what), slog.Duration("after", time.Since(since)))
	}
}
