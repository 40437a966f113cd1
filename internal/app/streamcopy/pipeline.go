package streamcopy

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// An ordered run has many appends in flight on one connection, so a kill or a lost connection cuts off only the last ones.
//
//   - Each of them has one event. So a server can neither cut it, nor refuse it because it has a part of it from a killed run.
//   - The first one goes alone, as an ordinary call, and so does the first one that has failed. That call finds the leader,
//     waits until it is ready, makes it cache the credentials, and gets the error. Then the others are sent again.
//   - A leader of an old version that steps down can confirm appends that are then lost. So after a failure, the last
//     confirmed ones are sent again too. A server that has them stores nothing.
//   - The positions in the replies show at once if an append has overtaken another one.

const (
	// pipelineAppends and pipelineBytes limit what is in flight. A server must store it within its timeout of 2 s.
	pipelineAppends, pipelineBytes = 1024, 2 << 20
	// longRun is the number of events of one stream from which one append is faster, although it is alone in flight.
	longRun = 256
	// worthProbing is the number of writes from which a run finds out whether it can use the pipeline.
	worthProbing = 32
)

const noteNoPipeline = "the target can reorder pipelined appends, so each switch between streams costs a round trip; for a faster copy, " +
	"write over gRPC, connect as an admin to server 20.6 or later, or use --unordered"

// pipeline has the appends that are in flight.
type pipeline struct {
	probed, keepsOrder bool // the server keeps the order of a chain

	chain     *transport.Chain // nil before the first append of a round
	inFlight  queue
	confirmed queue  // the last ones, as many as can be in flight
	latest    *piped // the confirmed append with the highest position
}

// queue has appends in their order.
type queue struct {
	appends []*piped
	bytes   int
}

func (q *queue) push(appends ...*piped) {
	for _, a := range appends {
		q.appends, q.bytes = append(q.appends, a), q.bytes+weight(&a.event)
	}
}

func (q *queue) pop() *piped {
	a := q.appends[0]
	q.appends[0], q.appends, q.bytes = nil, q.appends[1:], q.bytes-weight(&a.event)
	return a
}

func (q *queue) isFull() bool { return len(q.appends) >= pipelineAppends || q.bytes >= pipelineBytes }

// piped is an append of the pipeline.
type piped struct {
	s        *Stream
	stream   string // that of s, or of its metadata for a soft delete
	number   int64
	event    eventstore.EventData
	link     *transport.Link // nil if it is not sent
	position int64           // not positive if it is not known
	repeated bool            // it has been confirmed before
}

func (a *piped) isDelete() bool { return a.stream != a.s.Name }
func (a *piped) isStored() bool { return a.link != nil && a.link.Stored }
func (a *piped) waits() bool    { return a.link != nil && !a.link.Done() }

func (a *piped) String() string {
	if a.isDelete() {
		return fmt.Sprintf("the delete of %q", a.s.Name)
	}
	return eventName(a.s, a.number)
}

// checkPipeline finds out whether the server keeps the order of appends in flight.
func (t *ServerSink) checkPipeline(ctx context.Context, p *Plan) (err error) {
	if t.probed || p.Unordered {
		return nil
	}
	var streams, writes int64
	for _, s := range p.Round {
		if _, events := s.missing(); events > 0 || s.deletes {
			streams, writes = streams+1, writes+max(events, 1)
		}
	}
	if p.Stop == nil && (streams < 2 || writes < worthProbing) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	t.probed = true
	t.keepsOrder, err = t.Client.Transport(t.CallOptions()).KeepsOrder(ctx, t.IsAdmin)
	if err == nil && !t.keepsOrder {
		p.NoteText(noteNoPipeline)
	}
	return err
}

// pipeAll stores events with the numbers from first on, after all appends in flight.
func (t *ServerSink) pipeAll(ctx context.Context, p *Plan, s *Stream, first int64, events []eventstore.EventData) (err error) {
	whole := len(events) >= longRun && t.Client.Transport().Batches() // otherwise a cluster could cut the append
	for len(events) > 0 && err == nil && s.Err == nil {
		part := batch(events, t.appendSize)
		if whole && len(part) >= longRun {
			err = t.drain(ctx, p)
			if err == nil && s.Err == nil {
				err = p.tolerate(s, t.appendAll(ctx, p, s.Name, first, part))
			}
		} else {
			for i := 0; i < len(part) && err == nil && s.Err == nil; i++ {
				err = t.pipe(ctx, p, &piped{s: s, stream: s.Name, number: first + int64(i), event: part[i]})
			}
		}
		first, events = first+int64(len(part)), events[len(part):]
	}
	return err
}

// pipe sends an append, and waits while too many are in flight.
func (t *ServerSink) pipe(ctx context.Context, p *Plan, a *piped) error {
	t.inFlight.push(a)
	t.send(a)
	for q := &t.inFlight; len(q.appends) > 0 && (q.isFull() || a.link == nil || !q.appends[0].waits()); {
		if err := t.confirm(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// send adds an append to the chain. One that a server may refuse for its form stays unsent, and pipe waits for it.
func (t *ServerSink) send(a *piped) {
	e := &a.event
	a.link = nil
	if t.chain == nil || e.ID == uuid.Nil || e.Type == "" || weight(e) > t.appendSize {
		return
	}
	event := messages.NewEvent{ID: e.ID, Type: e.Type, Data: e.Data, Metadata: e.Metadata}
	if e.JSON {
		event.ContentType = 1
	}
	a.link = t.chain.Send(&messages.Append{Stream: a.stream, Expected: a.number - 1, Events: []messages.NewEvent{event}})
}

// drain waits until no append is in flight.
func (t *ServerSink) drain(ctx context.Context, p *Plan) error {
	for len(t.inFlight.appends) > 0 {
		if err := t.confirm(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// confirm waits until the first append in flight is stored, or until its stream has failed.
func (t *ServerSink) confirm(ctx context.Context, p *Plan) error {
	if err := wait(ctx, t.inFlight.appends[0]); err != nil {
		return err
	}
	if first := t.inFlight.appends[0]; first.link != nil && !first.isStored() && first.s.Err == nil {
		t.rewind()
	}
	a := t.inFlight.pop()
	if a.isStored() {
		a.position = a.link.Position
	} else if a.s.Err == nil {
		if err := t.restart(ctx, p, a); err != nil {
			return err
		}
	}
	if step := p.Progress.Step(); !a.isDelete() && !a.repeated {
		step.Events.Add(1)
		step.Done.Add(1)
	}
	if a.isStored() && !a.repeated { // each goes back only once, so the run gets further
		for t.confirmed.isFull() {
			t.confirmed.pop()
		}
		t.confirmed.push(a)
	}
	switch {
	case a.position <= 0:
	case t.latest == nil || a.position > t.latest.position:
		t.latest = a
	default:
		return p.outOfOrder(a.s, fmt.Sprintf("the target stored %v before %v", a, t.latest))
	}
	return nil
}

// rewind puts the last confirmed appends before those in flight.
func (t *ServerSink) rewind() {
	again := t.confirmed
	if len(again.appends) == 0 {
		return
	}
	for _, a := range again.appends {
		a.link, a.repeated = nil, true
	}
	again.push(t.inFlight.appends...)
	t.inFlight, t.confirmed, t.latest = again, queue{}, nil
}

func wait(ctx context.Context, appends ...*piped) error {
	for _, a := range appends {
		if a.link != nil {
			if err := a.link.Wait(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// restart stores an append alone, and then sends those behind it on a new chain.
func (t *ServerSink) restart(ctx context.Context, p *Plan, a *piped) error {
	if err := wait(ctx, t.inFlight.appends...); err != nil {
		return err
	}
	t.chain = t.Client.Transport(t.CallOptions()).Chain() // first, so that it breaks if the call needs another connection
	if err := t.storeAlone(ctx, a); err != nil {
		if i := slices.IndexFunc(t.inFlight.appends, (*piped).isStored); i >= 0 && !eventstore.MaybeApplied(err) {
			_ = p.outOfOrder(a.s, fmt.Sprintf("the target rejected %v but stored %s", a, storedOf(t.inFlight.appends[i:])))
		}
		if err := p.tolerate(a.s, err); err != nil {
			return err
		}
	}
	for _, later := range t.inFlight.appends {
		if !later.isStored() && later.s.Err == nil {
			t.send(later)
		}
	}
	return nil
}

// storedOf describes the appends that are stored. The first one is.
func storedOf(appends []*piped) string {
	stored := slices.DeleteFunc(slices.Clone(appends), func(a *piped) bool { return !a.isStored() })
	if len(stored) == 1 {
		return fmt.Sprintf("%v, which comes after it", stored[0])
	}
	return fmt.Sprintf("%d events that come after it, from %v to %v", len(stored), stored[0], stored[len(stored)-1])
}

func (t *ServerSink) storeAlone(ctx context.Context, a *piped) error {
	written, err := t.AppendOne(ctx, a.stream, eventstore.ExpectedVersion(a.number-1), a.event)
	a.position = written.Position.Commit
	if a.isDelete() && engine.IsConflict(err) { // another run has changed the metadata
		return t.delete(ctx, a.s)
	}
	return err
}
