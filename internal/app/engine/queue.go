package engine

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// The limits of a round. No further caller gets the turn when it has reached one of the first three.
const (
	mostCallers = 256
	mostBytes   = 256 << 10
	mostTime    = 10 * time.Millisecond
	// After cutTime the round is sent without the caller that still decides. Its answer counts if that round is stored.
	cutTime = 100 * time.Millisecond
)

// queue has the callers of one stream. It exists while it has a round or waits for a straggler.
type queue[S any] struct {
	stream  string
	round   *round[S]
	waiting list.List   // of *caller[S], the next one first
	fresh   bool        // see progress
	watch   *time.Timer // looks for slow callers; nil until a caller has been in waiting
	// straggler still decides for a round that has gone on without it. No round begins until it has finished. It is nil if
	// Engine.Patience lets callers decide at the same time.
	straggler *caller[S]
}

// round has the callers that share an append.
type round[S any] struct {
	progress[S]
	stream   string
	queue    *queue[S]  // nil after the queue has lost its patience
	admits   uint64     // the last arrival before the round began
	deciding *caller[S] // nil when the round is sent
	members  []member[S]
	present  int // members that have not left
	events   []eventstore.EventData
	bytes    int
	isSeen   bool               // a further caller has had the turn
	cancel   context.CancelFunc // ends a shared append
	end      *Mark              // its last event; nil unless the round is confirmed
}

// member is a caller that has decided. Its events are round.events[from:to].
type member[S any] struct {
	*caller[S]
	from, to int
	took     time.Duration // its turn
}

// phase says where a caller is:
//
//	waiting   -> deciding  it gets the turn
//	deciding  -> decided   the round has accepted its events
//	deciding  -> waiting   it is too slow for the earlier callers
//	decided   -> waiting   the events are not stored, and a further attempt can store them
//	decided   -> tidying   the events are stored, and the caller runs the function of Engine.Commit
//	any       -> done      it has its result, or leaves
type phase int

const (
	waiting phase = iota
	deciding
	decided
	tidying
	done
)

// place is the part of a caller that Engine.mu guards.
type place[S any] struct {
	setbacks
	phase     phase
	arrival   uint64
	element   *list.Element // in the queue, while waiting
	round     *round[S]     // while deciding, decided or tidying
	hasEvents bool          // in that round
	conflict  *conflict     // for its next turn, like the next two
	late      *late[S]
	wasUnseen bool
	isUnused  bool          // no other caller uses its own queue
	wake      chan struct{} // gets a value when the phase changes; nil until the caller has waited
}

func (p *place[S]) set(to phase) {
	p.phase = to
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// enter puts a new caller into its queue.
func (e *Engine[S]) enter(c *caller[S]) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.arrivals++
	q := e.queues[c.Stream]
	if c.arrival = e.arrivals; q == nil {
		e.begin(e.addQueue(&c.own.queue, c.Stream), &c.own.round, c)
		return nil
	}
	if n := q.waiting.Len(); e.MaxWaiting > 0 && n >= e.MaxWaiting {
		return e.Full(n)
	}
	c.element = q.waiting.PushBack(c)
	e.beginWatch(q)
	return nil
}

func (e *Engine[S]) addQueue(q *queue[S], stream string) *queue[S] {
	if e.queues == nil {
		e.queues = make(map[string]*queue[S])
	}
	q.stream, e.queues[stream] = stream, q
	return q
}

// putBack makes a caller the next one of its queue, or the last one if it has held up the others for long enough.
func (e *Engine[S]) putBack(c *caller[S]) {
	q := e.queues[c.Stream]
	if q == nil {
		q = e.addQueue(new(queue[S]), c.Stream)
	}
	c.phase, c.element = waiting, q.waiting.PushFront(c)
	if c.letsOthersPass() {
		q.waiting.MoveToBack(c.element)
	}
	e.beginWatch(q)
}

// begin begins a round with its first caller.
func (e *Engine[S]) begin(q *queue[S], r *round[S], first *caller[S]) {
	q.round, r.stream, r.queue, r.admits = r, q.stream, q, e.arrivals
	r.base.Last, r.fresh = Unknown, q.fresh
	r.give(first)
}

func (r *round[S]) give(c *caller[S]) {
	r.deciding, c.round = c, r
	c.set(deciding)
}

// release lets the queue of a round go on.
func (e *Engine[S]) release(r *round[S]) {
	if q := r.queue; q != nil {
		r.queue = nil
		e.serve(q)
	}
}

// serve begins the next round of a queue, or removes the queue.
func (e *Engine[S]) serve(q *queue[S]) {
	if q.straggler != nil {
		q.round = nil
		return
	}
	if first := q.waiting.Front(); first != nil {
		e.begin(q, new(round[S]), q.waiting.Remove(first).(*caller[S]))
		return
	}
	if q.round = nil; q.watch != nil {
		q.watch.Stop()
	}
	delete(e.queues, q.stream)
}

// resume lets a queue go on if it has waited for this caller.
func (e *Engine[S]) resume(q *queue[S], c *caller[S]) {
	if q != nil && q.straggler == c {
		if q.straggler = nil; q.round == nil {
			e.serve(q)
		}
	}
}

// await waits until the caller has the turn. It returns nil when the caller has its result.
func (e *Engine[S]) await(ctx context.Context, c *caller[S]) (*Turn[S], error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for c.phase == waiting || c.phase == decided {
		if ctx.Err() != nil {
			err := fmt.Errorf("wait for other callers: %w", pause.ContextError(ctx, nil))
			if c.phase == decided && c.hasEvents {
				err = unknown(c.Stream, pause.ContextError(ctx, nil))
			}
			e.remove(c) //nolint:contextcheck // the round goes on without this caller
			return nil, err
		}
		if c.wake == nil {
			c.wake = make(chan struct{}, 1)
		}
		e.mu.Unlock()
		select {
		case <-c.wake:
		case <-ctx.Done():
		}
		e.mu.Lock()
	}
	if c.phase != deciding {
		return nil, nil //nolint:nilnil // see above
	}
	r := c.round
	if c.late != nil && (len(r.members) > 0 || c.late.round.end == nil) {
		c.late = nil
	}
	c.turn = Turn[S]{
		progress: r.progress, engine: e, caller: c, round: r, isFirst: len(r.members) == 0,
		conflict: c.conflict, late: c.late, WasUnseen: c.wasUnseen, spared: c.spared,
	}
	c.turn.fresh = r.fresh || c.mustRead
	c.conflict, c.late, c.wasUnseen = nil, nil, false
	return &c.turn, nil
}

// accept adds the result of Decide to the round. It returns true if the caller is alone, and must send the round.
func (e *Engine[S]) accept(c *caller[S], t *Turn[S], events []eventstore.EventData, outdated error) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	r := t.round
	if c.alone = c.alone || t.isAlone; r.deciding == c && c.alone && !t.isFirst {
		e.cut(r)
	}
	if r.deciding != c {
		if c.spared++; outdated == nil {
			c.late = &late[S]{r, t.State, events}
		}
		e.resume(e.queues[c.Stream], c)
		return false
	}
	elapsed := time.Since(t.began)
	r.progress, r.deciding = t.progress, nil
	r.elapsed = elapsed
	if c.ID != "" && len(events) > 0 {
		r.requests = append(r.requests, request{c.ID, Earlier{t.Last() + 1, t.Last() + int64(len(events))}})
	}
	r.members = append(r.members, member[S]{c, r.count, r.count + len(events), elapsed - t.elapsed})
	if r.events == nil {
		r.events = slices.Clip(events)
	} else {
		r.events = append(r.events, events...)
	}
	for i := range events {
		r.bytes += len(events[i].Data) + len(events[i].Metadata)
	}
	r.count, r.present = len(r.events), r.present+1
	c.phase, c.hasEvents = decided, len(events) > 0
	switch {
	case outdated != nil:
		e.settle(r, outcome{err: outdated})
	case t.isFirst && e.next(r) == nil:
		return true
	default:
		e.proceed(r)
	}
	return false
}

// next returns the caller that gets the turn next in a round, or nil.
func (e *Engine[S]) next(r *round[S]) *caller[S] {
	if r.queue == nil || r.queue.waiting.Len() == 0 || e.Alone || r.members[0].alone {
		return nil
	}
	if r.base.Last == -1 && r.count > 0 { // see Renumbered
		return nil
	}
	c := r.queue.waiting.Front().Value.(*caller[S])
	if c.alone || c.arrival > r.admits || r.base.Last == Unknown && !c.Blind || !e.Streams.batches() ||
		len(r.members) >= mostCallers || r.bytes >= mostBytes || r.elapsed >= mostTime {
		return nil
	}
	return c
}

// proceed gives the turn to the next caller, or sends the round in a goroutine that ends when all its callers have left.
func (e *Engine[S]) proceed(r *round[S]) {
	if r.deciding = nil; r.present == 0 {
		e.release(r)
		return
	}
	if c := e.next(r); c != nil {
		r.queue.waiting.Remove(c.element)
		r.isSeen = true
		r.give(c)
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.members[0].ctx))
	r.cancel = cancel
	go func() {
		defer cancel()
		e.send(ctx, r, true)
	}()
}

// cut ends a round without the caller that has the turn, which stays the next one.
func (e *Engine[S]) cut(r *round[S]) {
	e.putBack(r.deciding)
	r.admits = 0
	e.proceed(r)
}

func (e *Engine[S]) beginWatch(q *queue[S]) {
	if q.watch == nil {
		q.watch = time.AfterFunc(cutTime/2, func() { e.watch(q) })
	}
}

// watch keeps a slow caller from holding up the others.
func (e *Engine[S]) watch(q *queue[S]) {
	e.mu.Lock()
	defer e.mu.Unlock()
	r := q.round
	if r == nil && q.straggler == nil {
		return
	}
	q.watch.Reset(cutTime / 2)
	switch {
	case r == nil || r.deciding == nil:
	case len(r.members) > 0:
		if time.Since(r.began) >= cutTime {
			if r.deciding.alone = true; e.Patience == 0 {
				q.straggler = r.deciding
			}
			e.cut(r)
		}
	case e.Patience > 0 && q.waiting.Len() > 0:
		if since := r.deciding.calling.Load(); since != 0 && time.Now().UnixNano()-since >= int64(e.Patience) {
			e.release(r)
		}
	}
}

// settle gives the callers of a round their results, or puts them back into the queue.
func (e *Engine[S]) settle(r *round[S], o outcome) {
	isConflict := errors.Is(o.err, errOutdated) || IsConflict(o.err)
	r.end = o.end
	for i, m := range slices.Backward(r.members) {
		isUnknown := m.from < m.to && (m.from < o.stored || o.stored == 0 && eventstore.MaybeApplied(o.err))
		switch {
		case m.phase == done:
		case o.err == nil || o.stored > 0 && m.to <= o.stored:
			if m.last = o.first + int64(m.to) - 1; o.tidy == nil {
				m.set(done)
				continue
			}
			m.tidy, o.tidy = o.tidy, nil
			m.set(tidying)
		case isUnknown || !isConflict && len(r.members) == 1:
			m.err, m.panicked = o.err, o.panicked
			m.set(done)
		default:
			if isConflict {
				r.noteConflict(i, o.err)
			} else { // another caller can be the cause of a refusal, such as of an append that is too large
				m.alone = m.alone || !eventstore.MaybeApplied(o.err) || errors.Is(o.err, errStopped)
				m.spared++
			}
			m.wasUnseen = !r.isSeen
			e.putBack(m.caller)
		}
	}
	q := e.queues[r.stream]
	if q != nil {
		q.fresh = o.err != nil
	}
	switch {
	case q != nil && q.round == nil:
		e.serve(q)
	case !slices.ContainsFunc(r.members, func(m member[S]) bool { return m.phase == tidying }):
		e.release(r)
	}
}

// leave removes a caller from wherever it is.
func (e *Engine[S]) leave(c *caller[S]) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.remove(c)
	c.isUnused = c.own.queue.watch == nil
}

func (e *Engine[S]) remove(c *caller[S]) {
	was := c.phase
	switch c.phase = done; was {
	case waiting:
		q := e.queues[c.Stream]
		q.waiting.Remove(c.element)
		e.resume(q, c)
	case deciding:
		c.round.elapsed = time.Since(c.round.began)
		e.proceed(c.round)
	case decided:
		if c.round.present--; c.round.present == 0 && c.round.cancel != nil {
			c.round.cancel()
		}
	case tidying:
		e.release(c.round)
	case done:
	}
}
