package persistent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// This file has the state joined. receive moves messages from the exchange to Subscription.ready, with recvLock.
// deliverNext moves them from there to the program, and needs no recvLock.

// receive takes one step in the state joined: it handles the frames that have arrived, or waits for some. After a nil
// result, Recv looks again for a ready message and at the state.
func (s *Subscription) receive(ctx context.Context, exchange *transport.Exchange) error {
	if err := exchange.Err(); err != nil { // the server has taken back what the exchange still holds
		if willRejoin := s.recoverFrom(err); !willRejoin {
			return err
		}
		return nil
	}
	if len(s.decoder.pending) > 0 {
		return s.handlePending(ctx, exchange)
	}

	wait := ctx
	if exchange.Held() == 0 {
		s.decoder.release()
		if timeout, ok := s.startWaiting(); ok { //nolint:contextcheck // see send
			var cancel context.CancelFunc
			wait, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
			defer s.reportStall()
		}
	}

	if hasFrames := s.waitForFrames(wait, exchange); !hasFrames {
		return nil // Recv checks ctx, and the next step checks the exchange
	}
	return s.handlePending(ctx, exchange)
}

// startWaiting prepares for Recv to wait for the server. It returns a timeout if NoticeWindowFull may become due, or if
// Recv must look at the ready messages again.
func (s *Subscription) startWaiting() (timeout time.Duration, ok bool) {
	s.mu.Lock()
	defer s.advanceUnlockFlush()

	if s.exchange == nil {
		return 0, false
	}

	s.waiting = true
	if s.acksBlockRecv() {
		_ = s.sendAcks() // an error of the connection ends the wait
	}

	switch {
	case len(s.ready) > 0: // a resize or a retry delay holds them back
		return measurementTime, true
	case s.isWindowFull():
		return s.stall.nextCheck(time.Now(), s.cfg.StallAfter), true
	default:
		return 0, false
	}
}

// waitForFrames makes the next batch of frames pending. It returns false if ctx or the exchange ends first.
func (s *Subscription) waitForFrames(ctx context.Context, exchange *transport.Exchange) bool {
	count, err := exchange.RecvMany(ctx, s.decoder.buffer(s.sizing.size))

	s.mu.Lock()
	s.waiting = false
	s.mu.Unlock()

	s.decoder.setPending(count) // 0 after an error
	return err == nil
}

// handlePending handles the next pending frame. If that is a message, it also handles the messages directly after it.
func (s *Subscription) handlePending(ctx context.Context, exchange *transport.Exchange) error {
	frame := s.decoder.pending[0]
	switch frame.Command {
	case messages.PersistentSubscriptionStreamEventAppeared:
		return s.handleMessages(ctx, exchange)
	case messages.PersistentSubscriptionConfirmation:
		s.decoder.skip() // a second confirmation changes nothing
		return nil
	case messages.SubscriptionDropped:
		return s.handleDrop(ctx, dropReason(frame))
	}
	return fmt.Errorf("%w: the server sent %s to a persistent subscription", eventstore.ErrProtocol, frame.Command)
}

// handleMessages decodes the messages at the start of the pending frames. A message that matches Config.Where becomes
// ready, and any other is acked.
func (s *Subscription) handleMessages(ctx context.Context, exchange *transport.Exchange) error {
	format := frameFormat{
		hasPositions: private.Session(s.client).Protocol().GroupPositions,
		isAll:        s.isAll(),
	}
	held := exchange.Held()
	filtered := s.decoder.filteredIDs[:0]
	var slab []Message
	var count, bytes int

	for s.decoder.hasMessage() {
		m, size, err := s.decoder.next(format)
		if err != nil && count == 0 {
			return err
		}
		if err != nil {
			break // Recv first returns the messages before this frame, and then the error
		}
		count++
		bytes += size

		if !s.matchesWhere(ctx, &m.ResolvedEvent) {
			filtered = append(filtered, m.id)
			continue
		}

		following := len(s.decoder.pending)
		filters.Unresolve(&s.cfg.Where, &m.ResolvedEvent)
		m.membership = s.membership
		m.receivedAt = exchange.Arrival(following + 1).Sub(s.createdAt)

		if slab == nil {
			slab = make([]Message, 0, following+1)
		}
		slab = append(slab, m)
		s.decoder.cloner.Clone(&slab[len(slab)-1].ResolvedEvent, following+held)
	}

	s.joiner.recordMessage()
	s.warnOfExtraRetries(ctx, slab)

	s.mu.Lock()
	defer s.advanceUnlockFlush()

	if len(s.ready) > 0 { // from returnToRecv, or held back by a resize
		slab = slices.Concat(s.ready, slab)
	}
	s.ready = slab

	wasSignaled := s.sizing.needsSettings()
	s.sizing.recordArrivals(count, bytes)
	if !wasSignaled {
		s.signalSettingsWanted()
	}

	s.ackFiltered(filtered) //nolint:contextcheck // see send
	return nil
}

// handleDrop handles a SubscriptionDropped frame. It returns to joining, after any backoff, if the server gave no
// reason and the group still works.
func (s *Subscription) handleDrop(ctx context.Context, reason error) error {
	if !errors.Is(reason, errDropped) {
		return reason
	}

	isGroupDead := s.joiner.checkForDeadGroup(time.Now())
	if isGroupDead {
		return eventstore.ErrStreamDeleted
	}

	if willRejoin := s.recoverFrom(reason); !willRejoin {
		return reason
	}

	ctx, cancel := s.untilClosed(ctx)
	defer cancel()
	return s.joiner.retries.WaitAfterDrop(ctx)
}

// recoverFrom changes the state to joining after the membership was lost, and reports whether it did. It changes
// nothing if cause is permanent or the subscription has ended.
func (s *Subscription) recoverFrom(cause error) (willRejoin bool) {
	isTemporary := errors.Is(cause, eventstore.ErrOverflow) ||
		errors.Is(cause, eventstore.ErrConnectionLost) ||
		errors.Is(cause, errDropped)

	s.mu.Lock()
	hasLeft := s.sizing.phase() == resizeLeft // a resize has closed the exchange since Recv looked at the state
	canRejoin := hasLeft || isTemporary
	if s.err != nil || !canRejoin {
		s.mu.Unlock()
		return false
	}

	notice := Notice{
		Kind:     NoticeLost,
		Err:      cause,
		InFlight: s.taken.count,
		Unsent:   len(s.acks.ids),
	}
	s.returnToJoining()
	s.advanceUnlockFlush()

	if !hasLeft {
		s.notify(notice)
	}
	return true
}

// returnToJoining leaves the group, and sets the size for the next join. What is known about answered messages survives
// only a resize. The caller holds recvLock and mu.
func (s *Subscription) returnToJoining() {
	s.joiner.restartTimeout()
	s.leave()

	if s.sizing.phase() == resizeLeft {
		s.redeliveries.recordResize()
		s.sizing.applyResize(s.sizingInput(s.now()))
		return
	}
	s.redeliveries = newRedeliveries()
	s.sizing.resetAfterLoss(&s.cfg)
}

// leave closes the exchange, and drops its messages and its unsent acks and nacks. The caller holds mu.
func (s *Subscription) leave() {
	if s.exchange != nil {
		_ = s.exchange.Close()
		s.exchange = nil
	}

	s.ready = nil
	s.taken.clear()

	s.stats.Stale += int64(s.acks.discard())
	s.stopAckTimer()
	for nack := range s.delayed {
		s.cancelDelayed(nack)
	}
}

// deliverNext takes ready messages until one is for the program, and returns it, or nil if none can be delivered now.
// Once the exchange has ended it delivers nothing, because the server has taken back the ready messages.
func (s *Subscription) deliverNext() *Message {
	s.mu.Lock()
	defer s.advanceUnlockFlush()

	for s.exchange != nil && s.exchange.Err() == nil {
		m, due := s.takeReady()
		if m == nil {
			return nil
		}

		m.fingerprint = fingerprintOf(m)
		if s.redeliveries.wasAcked(m) { // ack it again, without handling it twice
			s.acks.add(m.id)
			s.startAckTimer()
			continue
		}

		s.redeliveries.restoreRetries(m)
		s.taken.add(m, s.sizing.size)
		if m.takenAt < due { // a resize has brought it back before its retry delay has ended
			m.answered = true
			s.delayNack(due, "", m)
			continue
		}

		s.sizing.recordUnanswered(s.unanswered())
		s.stats.Delivered++
		s.recordProgress()
		if m.Event != nil {
			erasure.Notice(m.Event.ID, m.Event.Metadata)
		}
		return m
	}
	return nil
}

// takeReady removes the first message from ready that is not held back, and returns it with its retryDue. It returns
// nil if there is none, and during a resize, which it starts if the message has waited too long. The caller holds mu.
func (s *Subscription) takeReady() (m *Message, due time.Duration) {
	now := s.now()
	next := slices.IndexFunc(s.ready, func(m Message) bool { return !s.isHeldBack(&m, now) })
	if next < 0 {
		return nil, 0
	}
	s.ready[0], s.ready[next] = s.ready[next], s.ready[0]
	m = &s.ready[0]

	due = s.redeliveries.retryDue(m)
	s.sizing.shrinkIfLate(now-max(m.receivedAt, due), s.messageTimeout())
	s.advanceResize()
	if s.sizing.phase() != resizeNone {
		return nil, 0
	}

	m.takenAt = now
	s.ready = s.ready[1:]
	if len(s.ready) == 0 {
		s.ready = nil // an empty slice would keep the messages in memory
	}
	return m, due
}

// returnToRecv puts an unanswered message back, so that the next Recv returns it again.
func (s *Subscription) returnToRecv(m *Message) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if m.answered || m.membership != s.membership || s.exchange == nil {
		return // the server delivers it again
	}

	s.taken.remove(m)
	again := *m
	m.answered = true
	s.ready = slices.Insert(slices.Clip(s.ready), 0, again)
	s.stats.Delivered--
}

// unanswered returns how many taken messages the program still has. It counts a delayed nack as one message, however
// many it has. The caller holds mu.
func (s *Subscription) unanswered() int { return s.taken.count - len(s.delayed) }

// buffered returns how many messages wait for Recv. The caller holds mu, and there is an exchange.
func (s *Subscription) buffered() int { return len(s.ready) + s.exchange.Held() }

// isWindowFull reports whether the server can send nothing, as far as the client knows. The caller holds mu.
func (s *Subscription) isWindowFull() bool {
	return s.exchange != nil && s.taken.count+len(s.acks.ids)+s.buffered() >= s.sizing.size
}
