package persistent

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
)

// This file sends acks and nacks, at once or from timers. The callers of its methods hold mu, unless a comment says
// otherwise.

const (
	maxIDs        = 2000 // the most messages that one request answers
	longestReason = 4096 // the most bytes of a nack's reason that are sent
)

// ackBuffer holds the acks that wait for their batch, and builds the requests for acks and nacks. It reuses their
// memory, so a request is valid only until the next call of one of its methods.
type ackBuffer struct {
	ids         []uuid.UUID // the acks that are not sent yet, oldest first
	restFollows bool        // Ack sent its last batch while the program still had other messages

	ack  messages.PersistentAck
	nack messages.PersistentNak
}

func (b *ackBuffer) add(ids ...uuid.UUID) { b.ids = append(b.ids, ids...) }

// discard drops the unsent acks, and returns their number.
func (b *ackBuffer) discard() int {
	count := len(b.ids)
	b.ids = b.ids[:0]
	return count
}

// closeBatchIfDue reports whether Ack must send the acks now. isUrgent says that the batch is full or blocks Recv, and
// awaitsMore that the program has other messages.
//
// If a batch has left other messages behind, their acks follow as soon as all are there. Otherwise a caller that
// collects messages before it acks them would need two round trips to get the next ones.
func (b *ackBuffer) closeBatchIfDue(cfg *Config, isUrgent, awaitsMore bool) (isDue bool) {
	isRestComplete := b.restFollows && !awaitsMore
	if !isUrgent && !isRestComplete {
		return false
	}

	b.restFollows = awaitsMore && cfg.AckEvery == 0
	return true
}

// ackRequest returns a request with the oldest acks. They stay in the buffer until removeSent is called.
func (b *ackBuffer) ackRequest(subscriptionID string) *messages.PersistentAck {
	b.ack.Subscription = subscriptionID
	b.ack.IDs = b.ids[:min(len(b.ids), maxIDs)]
	return &b.ack
}

// removeSent removes the acks of the last ackRequest.
func (b *ackBuffer) removeSent() {
	remaining := copy(b.ids, b.ids[len(b.ack.IDs):])
	b.ids = b.ids[:remaining]
}

// nackRequest returns a request that nacks up to maxIDs messages. It shortens the reason, and keeps it valid UTF-8.
func (b *ackBuffer) nackRequest(
	subscriptionID string, a Action, reason string, all []*Message,
) *messages.PersistentNak {
	b.nack.Subscription = subscriptionID
	b.nack.Action = messages.NakAction(a)
	b.nack.Message = strings.ToValidUTF8(reason[:min(len(reason), longestReason)], "")

	b.nack.IDs = b.nack.IDs[:0]
	for _, m := range all {
		b.nack.IDs = append(b.nack.IDs, m.id)
	}
	return &b.nack
}

// send queues a request, which advanceUnlockFlush flushes. It has no context, because it does not wait, and because the
// request must be sent even when the context of the caller has ended.
func (s *Subscription) send(request messages.Request) error {
	if err := s.exchange.Queue(context.Background(), request); err != nil {
		return err
	}

	s.membership.hasSentAnswers = true
	s.unflushed = s.exchange
	return nil
}

func (s *Subscription) isAckBatchFull() bool { return len(s.acks.ids) >= s.sizing.ackBatchSize(&s.cfg) }

// acksBlockRecv reports whether Recv waits for messages that the server will not send before it has the buffered acks.
func (s *Subscription) acksBlockRecv() bool {
	unsent := len(s.acks.ids)
	return s.waiting && unsent > 0 && s.taken.count+unsent >= s.sizing.size
}

// sendAcks sends all buffered acks.
func (s *Subscription) sendAcks() error {
	for len(s.acks.ids) > 0 && s.exchange != nil {
		if err := s.send(s.acks.ackRequest(s.membership.id)); err != nil {
			return err // the rest stays in the buffer, and is counted as stale
		}
		s.acks.removeSent()
	}
	return nil
}

// startAckTimer makes sure that the buffered acks are sent after Config.AckAfter. A timer that is already set is not
// changed, even if its acks were sent since: it then fires early for the next acks.
func (s *Subscription) startAckTimer() {
	if s.isAckTimerSet {
		return
	}

	s.isAckTimerSet = true
	s.timers.Add(1)
	if s.ackTimer == nil {
		s.ackTimer = time.AfterFunc(s.cfg.AckAfter, s.ackTimerFired)
	} else {
		s.ackTimer.Reset(s.cfg.AckAfter)
	}
}

// ackTimerFired sends the buffered acks. The timer calls it, without mu.
func (s *Subscription) ackTimerFired() {
	defer s.timers.Done()

	s.mu.Lock()
	defer s.advanceUnlockFlush()

	s.isAckTimerSet = false
	_ = s.sendAcks() // Recv returns an error of the connection, too
}

func (s *Subscription) stopAckTimer() {
	if !s.isAckTimerSet {
		return
	}

	stopped := s.ackTimer.Stop()
	if stopped { // otherwise ackTimerFired is about to do this
		s.isAckTimerSet = false
		s.timers.Done()
	}
}

// sendNack nacks messages that are marked as answered, and removes them from the taken messages.
func (s *Subscription) sendNack(a Action, reason string, all []*Message) error {
	for part := range slices.Chunk(all, maxIDs) {
		for _, m := range part {
			s.taken.remove(m)
		}

		if err := s.send(s.acks.nackRequest(s.membership.id, a, reason, part)); err != nil {
			return err
		}
		s.stats.Nacked += int64(len(part))
	}
	return nil
}

// delayedNack is a nack with ActionRetry that is sent when its timer fires. Its messages stay in the window until then.
type delayedNack struct {
	messages []*Message
	reason   string
	timer    *time.Timer
}

// delayNack schedules a nack for the time due.
func (s *Subscription) delayNack(due time.Duration, reason string, all ...*Message) {
	nack := &delayedNack{messages: make([]*Message, len(all)), reason: reason}
	for i, m := range all {
		nack.messages[i] = m.original // the program may overwrite a copy before the timer fires
	}

	s.delayed[nack] = struct{}{}
	s.timers.Add(1)
	nack.timer = time.AfterFunc(due-s.now(), func() { s.nackTimerFired(nack) })

	if len(s.delayed) >= s.sizing.size { // no other message may end the measurement for a long time
		s.sizing.evaluate(s.sizingInput(s.now()), s.messageTimeout())
	}
}

// nackTimerFired sends a delayed nack, unless it was canceled. The timer calls it, without mu.
func (s *Subscription) nackTimerFired(nack *delayedNack) {
	defer s.timers.Done()

	s.mu.Lock()
	defer s.advanceUnlockFlush()

	if _, isPending := s.delayed[nack]; !isPending {
		return
	}
	delete(s.delayed, nack)
	_ = s.sendNack(ActionRetry, nack.reason, nack.messages) // Recv returns an error of the connection, too
}

// cancelDelayed drops a delayed nack without sending it.
func (s *Subscription) cancelDelayed(nack *delayedNack) {
	delete(s.delayed, nack)

	stopped := nack.timer.Stop()
	if stopped {
		s.timers.Done()
	}
}

// sendAllDelayed sends all delayed nacks without waiting for their timers.
func (s *Subscription) sendAllDelayed() {
	for nack := range s.delayed {
		s.cancelDelayed(nack)
		if s.exchange != nil {
			_ = s.sendNack(ActionRetry, nack.reason, nack.messages)
		}
	}
}
