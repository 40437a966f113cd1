package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/pause"
)

// MultiAppender has the method of eventsrc.MultiAppender that a transaction needs.
type MultiAppender interface {
	AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) ([]eventstore.WriteResult, error)
}

// MostStreams is how many streams a transaction may use.
const MostStreams = 1000

// freeRuns is how often a transaction runs again without a pause, and without using up an attempt, because a state in memory
// was out of date.
const freeRuns = 5

// Transaction is one decision about several streams. Only the goroutine of Transact uses it.
//
// A run decides on the states in memory. Then the transaction waits for the turn in the queue of each stream that gets events,
// so that it causes no conflict for a round of this process, and sends one append. After a conflict, it also takes the turns
// of the streams that have changed, and keeps all of them during the next run. So a busy stream cannot starve it.
type Transaction struct {
	// Earlier has the events that an earlier call with the same Request.ID has stored, by stream. Once there are some, the
	// transaction stores nothing.
	Earlier map[string]Earlier

	storage MultiAppender
	changed map[string]change // in any of the runs
	turns   turns

	// Of the current run:
	parts []*part
	err   error
}

// change says who has added events to a stream after a run had read it.
type change int

const (
	unchanged change = iota
	byThisProcess
	byAnother // so the state in memory is out of date
)

// part is the use of one stream in a run.
type part struct {
	stream  string
	streams *Streams
	backoff func() backoff.BackOff
	base    *Mark
	wasRead *bool
	newest  func() int64
	decide  func(ctx context.Context) ([]eventstore.EventData, error)
	take    func(ctx context.Context) (heldTurn, error)
	commit  func(end Mark) (tidy func(context.Context))

	events  []eventstore.EventData
	changed change // since this run has read it
}

// Join adds a stream to the current run, and returns a turn that shares no round. Request.Decide is called at the end of the
// run, and returns the events for the stream. newest returns the number of the last event that the process has in memory.
func Join[S any](tx *Transaction, e *Engine[S], r Request[S], newest func() int64) (*Turn[S], error) {
	if len(tx.parts) == MostStreams {
		return nil, fmt.Errorf("%w: a transaction can use at most %d streams: split it", eventstore.ErrArgument, MostStreams)
	}
	t := &Turn[S]{engine: e, caller: &caller[S]{Request: r}, isFirst: true}
	// After a repeat was found, each stream is read, because a state in memory may be from before the first call.
	t.base.Last, t.fresh = Unknown, tx.changed[r.Stream] == byAnother || len(tx.Earlier) > 0
	p := &part{stream: r.Stream, streams: e.Streams, backoff: e.Backoff, base: &t.base, wasRead: &t.checked, newest: newest}
	p.decide = func(ctx context.Context) ([]eventstore.EventData, error) { return r.Decide(ctx, t) }
	p.take = func(ctx context.Context) (heldTurn, error) { return e.takeTurn(ctx, r.Stream) }
	p.commit = func(end Mark) func(context.Context) {
		var requests []request
		if r.ID != "" {
			requests = []request{{r.ID, Earlier{t.base.Last + 1, end.Last}}}
		}
		e.Requests.commit(r.Stream, t.base, end, requests)
		return e.Commit(r.Stream, t.State)
	}
	tx.parts = append(tx.parts, p)
	return t, nil
}

// errRepeated ends a run that has found out that the call is a repeat.
var errRepeated = errors.New("the request is stored already")

// Repeats notes that a stream has the events of an earlier call. For the first such stream it returns an error for Fail that
// begins a new run, because this one may have used states from before that call.
func (tx *Transaction) Repeats(stream string, e Earlier) error {
	isFirst := len(tx.Earlier) == 0
	if tx.Earlier[stream] = e; isFirst {
		return errRepeated
	}
	return nil
}

// Fail notes that the run could not read a stream or encode its events. Then the run stores nothing.
func (tx *Transaction) Fail(stream string, err error) {
	if tx.err = err; errors.Is(err, errOutdated) {
		tx.blame(stream, byAnother)
	}
}

// Err returns the error of Fail in the current run.
func (tx *Transaction) Err() error { return tx.err }

// blame notes that a stream has newer events than the current run has seen.
func (tx *Transaction) blame(stream string, who change) {
	tx.changed[stream] = max(tx.changed[stream], who)
	for _, p := range tx.parts {
		if p.stream == stream {
			p.changed = who
		}
	}
}

// Stored is the number of the last event that a transaction has stored in a stream.
type Stored struct {
	Stream string
	Last   int64
}

// Transacted is the result of Transact.
type Transacted struct {
	Stored   []Stored // in the order in which the streams were first used
	Retries  int
	Repeated bool
	Reason   error // of the last run, whose streams were still the same afterwards
}

// Transact calls run until its result is confirmed.
func Transact(ctx context.Context, storage MultiAppender, run func(*Transaction) error) (result Transacted, err error) {
	tx := &Transaction{storage: storage, Earlier: make(map[string]Earlier), changed: make(map[string]change)}
	defer tx.turns.release()
	var retry retries
	for free := freeRuns; err == nil; {
		if ctx.Err() != nil {
			err = pause.ContextError(ctx, nil)
			break
		}
		tx.parts, tx.err = nil, nil
		tx.turns.call(func() { result.Reason = run(tx) })
		result.Stored, err = tx.confirm(ctx, result.Reason)
		if errors.Is(err, errRepeated) {
			err = nil
			continue
		}
		if !errors.Is(err, errOutdated) && !IsConflict(err) {
			break
		}
		// Only a change after a read shows that another writer has been faster.
		if free > 0 && !slices.ContainsFunc(tx.parts, func(p *part) bool { return p.changed == byAnother && *p.wasRead }) {
			free, err = free-1, nil
		} else {
			tx.turns.release()
			err = retry.wait(ctx, tx.parts[0].backoff, &conflict{err: err})
		}
		if err == nil {
			err = tx.takeTurns(ctx)
		}
	}
	return tx.complete(result, retry.count, err)
}

// complete returns the results of Transact.
func (tx *Transaction) complete(result Transacted, retries int, err error) (Transacted, error) {
	result.Retries = retries
	for stream := range tx.Earlier {
		if err != nil {
			return Transacted{Retries: retries}, NoResult(stream, err)
		}
		result.Repeated, result.Reason = true, nil
	}
	return result, err
}

// takeTurns waits for the turns of the streams that get events or have changed.
func (tx *Transaction) takeTurns(ctx context.Context) error {
	return tx.turns.take(ctx, slices.DeleteFunc(slices.Clone(tx.parts), func(p *part) bool {
		return len(p.events) == 0 && tx.changed[p.stream] == unchanged
	}))
}

// confirm stores the events of a run. Without events, it makes sure that the run has seen the newest states.
func (tx *Transaction) confirm(ctx context.Context, reason error) (_ []Stored, err error) {
	switch {
	case errors.Is(tx.err, errOutdated):
		return nil, tx.err
	case len(tx.Earlier) > 0:
		return tx.repeated(), tx.err
	case tx.err != nil: // a state that is out of date can be the cause, such as with the key of a deleted stream
		if err := tx.check(ctx, false); errors.Is(err, errOutdated) {
			return nil, err
		}
		return nil, tx.err
	}
	hasEvents := false
	for _, p := range tx.parts {
		if reason != nil {
			break
		}
		if p.events, err = p.decide(ctx); err != nil {
			return nil, err
		}
		hasEvents = hasEvents || len(p.events) > 0
	}
	if !hasEvents {
		return nil, tx.check(ctx, len(tx.parts) == 1 && *tx.parts[0].wasRead)
	}
	if err := tx.takeTurns(ctx); err != nil {
		return nil, err
	}
	for _, p := range tx.parts {
		if p.newest() > p.base.Last { // the append would be in vain
			tx.blame(p.stream, byThisProcess)
			err = errOutdated
		}
	}
	if err == nil {
		err = tx.check(ctx, true)
	}
	if err != nil {
		return nil, err
	}
	return tx.store(ctx)
}

// repeated returns what the earlier call has stored, as far as the runs have found it.
func (tx *Transaction) repeated() (stored []Stored) {
	for _, p := range tx.parts {
		if e, ok := tx.Earlier[p.stream]; ok {
			stored = append(stored, Stored{p.stream, e.Last})
		}
	}
	return stored
}

// check makes sure that the streams end with the events that the run has seen. All of them were read before any is checked, so
// there was a moment at which they all did. With isChecked, only a new connection makes a check necessary.
func (tx *Transaction) check(ctx context.Context, isChecked bool) (outdated error) {
	for _, p := range tx.parts {
		if p.base.Last == Unknown { // it could not be read
			continue
		}
		switch err := p.streams.confirm(ctx, p.stream, p.base, isChecked, nil).err; {
		case errors.Is(err, errOutdated):
			tx.blame(p.stream, byAnother)
			outdated = err
		case err != nil:
			return err
		}
	}
	return outdated
}

// store sends the append, and updates the states in memory.
func (tx *Transaction) store(ctx context.Context) (stored []Stored, err error) {
	appends := make([]eventstore.StreamAppend, len(tx.parts))
	for i, p := range tx.parts {
		appends[i] = eventstore.StreamAppend{Stream: p.stream, Expected: eventstore.ExpectedVersion(p.base.Last), Events: p.events}
	}
	results, err := tx.storage.AppendStreams(ctx, appends)
	if eventstore.MaybeApplied(err) && ctx.Err() == nil {
		results, err = tx.find(ctx, err)
	}
	switch {
	case IsConflict(err):
		tx.blameConflict(err)
		return nil, err
	case err != nil:
		return nil, err
	case len(results) != len(appends):
		return nil, unknown(appends[0].Stream, fmt.Errorf("the storage has returned %d results for %d streams", len(results), len(appends)))
	}
	for _, p := range tx.parts {
		if err := p.streams.checkPast(ctx, p.stream, *p.base); err != nil {
			return nil, err
		}
	}
	var tidy []func(context.Context)
	for i, p := range tx.parts {
		n := len(p.events)
		if n == 0 {
			continue
		}
		end := Mark{int64(results[i].Last), p.events[n-1].ID, p.base.Connection}
		stored = append(stored, Stored{p.stream, end.Last})
		if end.Last != p.base.Last+int64(n) { // the stream was deleted, or the server has recognized the ids
			continue
		}
		if f := p.commit(end); f != nil {
			tidy = append(tidy, f)
		}
	}
	for _, f := range tidy {
		f(ctx)
	}
	return stored, nil
}

// blameConflict blames the streams that an error names, or all streams if it names none of them.
func (tx *Transaction) blameConflict(err error) {
	eachConflict(err, func(stream string) { tx.blame(stream, byAnother) })
	if !slices.ContainsFunc(tx.parts, func(p *part) bool { return p.changed != unchanged }) {
		for _, p := range tx.parts {
			tx.blame(p.stream, byAnother)
		}
	}
}

// find looks for the events of an append whose outcome is unknown. If a stream has another event in their place, they can never
// be stored.
func (tx *Transaction) find(ctx context.Context, cause error) ([]eventstore.WriteResult, error) {
	results := make([]eventstore.WriteResult, len(tx.parts))
	for i, p := range tx.parts {
		if len(p.events) == 0 {
			continue
		}
		o := p.streams.find(ctx, p.stream, p.base.Last, p.events, cause)
		if errors.Is(o.err, errOutdated) {
			tx.blame(p.stream, byAnother)
		}
		if o.err != nil {
			return nil, o.err
		}
		results[i].Last = eventstore.ExpectedVersion(o.first + int64(o.stored) - 1)
	}
	return results, nil
}
