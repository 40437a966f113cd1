package streamcopy

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/messages"
)

// Events must reach the target in their original order, but waiting for the reply to each append would be slow. So this
// file pipelines appends: it sends them on one connection without waiting.

const (
	// These limit the appends in flight, so that the server can store them all before its 2 s write timeout expires.
	pipelineAppends, pipelineBytes = 1024, 2 << 20
	// minBatchEvents is how many events it takes for one large append to be faster than many small pipelined ones.
	minBatchEvents = 256
	// minWritesToProbe is how many writes make it worthwhile to test whether the server supports pipelining.
	minWritesToProbe = 32
)

const noteNoPipeline = "the target can reorder pipelined appends, " +
	"so each switch between streams costs a round trip; for a faster copy, " +
	"write over gRPC, connect as an admin to server 20.6 or later, or use --unordered"

// pipeline tracks the appends that we send to the target server without waiting for earlier replies. They are stored in
// order, so a crash or a broken connection can lose only the most recent appends, and leaves no gaps.
type pipeline struct {
	probed, keepsOrder bool // whether the server was tested, and whether it keeps pipelined appends in order

	chain     *chain // sends appends in order on one connection; nil at the start of each copy pass
	inFlight  appendQueue
	confirmed appendQueue      // holds recently acknowledged appends; a failover can still lose them, so we may resend
	latest    *pipelinedAppend // the confirmed append with the highest position
}

// appendQueue is a FIFO queue of appends that tracks their total size.
type appendQueue struct {
	appends []*pipelinedAppend
	bytes   int
}

func (q *appendQueue) push(appends ...*pipelinedAppend) {
	for _, a := range appends {
		q.appends = append(q.appends, a)
		q.bytes += appendBytes(&a.event)
	}
}

func (q *appendQueue) pop() *pipelinedAppend {
	a := q.appends[0]
	q.appends[0] = nil
	q.appends = q.appends[1:]
	q.bytes -= appendBytes(&a.event)
	return a
}

func (q *appendQueue) isFull() bool {
	return len(q.appends) >= pipelineAppends || q.bytes >= pipelineBytes
}

// pipelinedAppend is a write of one event, which we send without waiting for the replies to earlier writes.
type pipelinedAppend struct {
	s        *Stream
	stream   string // the stream to append to; for a soft delete, the metadata stream
	number   int64
	event    eventstore.EventData
	link     *chainLink // the pending request; nil if the append has not been sent
	position int64      // where the server stored it in the log; not positive if unknown
	repeated bool       // this is a resend of a confirmed write, which a failover may have lost
}

func (a *pipelinedAppend) isDelete() bool  { return a.stream != a.s.Name }
func (a *pipelinedAppend) isStored() bool  { return a.link != nil && a.link.stored }
func (a *pipelinedAppend) isPending() bool { return a.link != nil && !a.link.done.Load() }

func (a *pipelinedAppend) String() string {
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
			streams++
			writes += max(events, 1)
		}
	}
	if p.Stop == nil && (streams < 2 || writes < minWritesToProbe) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	t.probed = true
	t.keepsOrder, err = keepsOrder(ctx, private.Session(t.Client, t.CallOptions()), t.IsAdmin)
	if err == nil && !t.keepsOrder {
		p.NoteText(noteNoPipeline)
	}
	return err
}

// pipeAll queues consecutive events of one stream behind all earlier writes, numbering them from first.
func (t *ServerSink) pipeAll(ctx context.Context, p *Plan, s *Stream, first int64, events []eventstore.EventData) (err error) {
	// Put many events in one append only if that is atomic. An older cluster may store just half if its leader fails.
	whole := len(events) >= minBatchEvents && private.Session(t.Client).Batches()
	for len(events) > 0 && err == nil && s.Err == nil {
		part := batch(events, t.appendSize)
		if whole && len(part) >= minBatchEvents {
			err = t.drain(ctx, p) // finish earlier writes first, so that this batch cannot overtake them
			if err == nil && s.Err == nil {
				err = p.handleWriteError(s, t.appendAll(ctx, p, s.Name, first, part))
			}
		} else {
			// Send one event per append, so that an append can never be partly stored. That matters when we resume,
			// because the server rejects an append if it already has only some of the events.
			for i := 0; i < len(part) && err == nil && s.Err == nil; i++ {
				err = t.pipe(ctx, p, &pipelinedAppend{s: s, stream: s.Name, number: first + int64(i), event: part[i]})
			}
		}
		first, events = first+int64(len(part)), events[len(part):]
	}
	return err
}

// pipe sends an append, and waits while too many are in flight.
func (t *ServerSink) pipe(ctx context.Context, p *Plan, a *pipelinedAppend) error {
	t.inFlight.push(a)
	t.send(a)
	for q := &t.inFlight; len(q.appends) > 0 && (q.isFull() || a.link == nil || !q.appends[0].isPending()); {
		if err := t.confirm(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// send sends an append without waiting for the reply.
func (t *ServerSink) send(a *pipelinedAppend) {
	e := &a.event
	a.link = nil
	// Do not pipeline an event that looks invalid or too large. The caller falls back to a synchronous write, which can
	// report why the server rejects it.
	if t.chain == nil || e.ID == uuid.Nil || e.Type == "" || appendBytes(e) > t.appendSize {
		return
	}

	event := messages.NewEvent{ID: e.ID, Type: e.Type, Data: e.Data, Metadata: e.Metadata}
	if e.JSON {
		event.ContentType = 1
	}
	a.link = t.chain.send(&messages.Append{Stream: a.stream, Expected: a.number - 1, Events: []messages.NewEvent{event}})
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

// confirm waits until the oldest append in flight is stored, or until its stream has failed.
func (t *ServerSink) confirm(ctx context.Context, p *Plan) error {
	if err := wait(ctx, t.inFlight.appends[0]); err != nil {
		return err
	}
	if first := t.inFlight.appends[0]; first.link != nil && !first.isStored() && first.s.Err == nil {
		t.rewind()
	}

	a := t.inFlight.pop()
	if a.isStored() {
		a.position = a.link.position
	} else if a.s.Err == nil {
		if err := t.restart(ctx, p, a); err != nil {
			return err
		}
	}

	if step := p.Progress.Step(); !a.isDelete() && !a.repeated {
		step.Events.Add(1)
		step.Done.Add(1)
	}

	// Remember a successful append so that we can resend it, because old servers can lose it in a failover. Do this
	// only once per append. Otherwise we could go on resending it forever.
	if a.isStored() && !a.repeated {
		for t.confirmed.isFull() {
			t.confirmed.pop()
		}
		t.confirmed.push(a)
	}

	switch {
	case a.position <= 0: // the server reported no log position, so we cannot check the order of writes
	case t.latest == nil || a.position > t.latest.position:
		t.latest = a
	default:
		return p.outOfOrder(a.s, fmt.Sprintf("the target stored %v before %v", a, t.latest))
	}
	return nil
}

// rewind queues the appends in t.confirmed for resending, because a failover can lose even acknowledged appends.
func (t *ServerSink) rewind() {
	again := t.confirmed
	if len(again.appends) == 0 {
		return
	}

	for _, a := range again.appends {
		a.link = nil
		a.repeated = true
	}
	again.push(t.inFlight.appends...) // safe to resend, because the server ignores duplicates
	t.inFlight = again
	t.confirmed = appendQueue{}
	t.latest = nil
}

func wait(ctx context.Context, appends ...*pipelinedAppend) error {
	for _, a := range appends {
		if a.link != nil {
			if err := a.link.wait(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// restart gets the pipeline going, at first use or after a failure. It writes the given append synchronously, which
// waits until the server is ready, and then resends the appends queued behind it.
func (t *ServerSink) restart(ctx context.Context, p *Plan, a *pipelinedAppend) error {
	if err := wait(ctx, t.inFlight.appends...); err != nil {
		return err
	}

	// Start a new chain, which is a series of appends that fails if the client reconnects. We need to notice any
	// reconnect, even during the write below, because a new leader may have lost our recent appends.
	t.chain = newChain(private.Session(t.Client, t.CallOptions()))
	if err := t.storeAlone(ctx, a); err != nil {
		if i := slices.IndexFunc(t.inFlight.appends, (*pipelinedAppend).isStored); i >= 0 && !eventstore.MaybeApplied(err) {
			_ = p.outOfOrder(a.s, fmt.Sprintf("the target rejected %v but stored %s", a, storedOf(t.inFlight.appends[i:])))
		}
		if err := p.handleWriteError(a.s, err); err != nil {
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

// storedOf summarizes the successful appends for an error message. It panics if there are none.
func storedOf(appends []*pipelinedAppend) string {
	stored := slices.DeleteFunc(slices.Clone(appends), func(a *pipelinedAppend) bool { return !a.isStored() })
	if len(stored) == 1 {
		return fmt.Sprintf("%v, which comes after it", stored[0])
	}
	return fmt.Sprintf("%d events that come after it, from %v to %v", len(stored), stored[0], stored[len(stored)-1])
}

// storeAlone writes one event synchronously, bypassing the pipeline. If the cluster has no leader, it waits for one.
func (t *ServerSink) storeAlone(ctx context.Context, a *pipelinedAppend) error {
	// As a side effect, this write makes the server cache our login. That keeps the pipelined appends after it in
	// order: the server can reorder requests while it is checking an uncached login.
	written, err := t.AppendOne(ctx, a.stream, eventstore.ExpectedVersion(a.number-1), a.event)
	a.position = written.Position.Commit
	if a.isDelete() && engine.IsConflict(err) {
		// We tried to delete the stream by writing its metadata, but another copy process wrote that metadata first.
		// Fall back to ServerSink.delete, which works from the stream's current state.
		return t.delete(ctx, a.s)
	}
	return err
}
