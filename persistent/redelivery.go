package persistent

import (
	"hash/maphash"
	"maps"
	"time"

	"github.com/google/uuid"
)

// redeliveries remembers how this worker has answered messages that the server may send again, as it does after a
// resize. With that, a recently acked message that comes back as a retry is not handled again, and a failed message
// keeps its delay and its count of retries. All of it is forgotten when the connection is lost.
type redeliveries struct {
	// The fingerprints of acked messages, in two generations. A server may drop a window of acks when a worker leaves.
	acked       map[uuid.UUID]uint32
	ackedBefore map[uuid.UUID]uint32

	failed             map[uuid.UUID]failure
	failedBeforeResize map[uuid.UUID]failure // a copy of failed from the last resize
}

// failure describes the last time that a message was nacked for a retry.
type failure struct {
	retries int           // the worker's own count; servers before 20.10.2 set theirs to 1 when a worker leaves
	due     time.Duration // when the delay of the retry ends
}

func newRedeliveries() redeliveries {
	return redeliveries{
		acked:       map[uuid.UUID]uint32{},
		ackedBefore: map[uuid.UUID]uint32{},
		failed:      map[uuid.UUID]failure{},
	}
}

var fingerprintSeed = maphash.MakeSeed()

// fingerprintOf hashes the stream and the number of a message, because different events can have the same ID. The
// result is never 0.
func fingerprintOf(m *Message) uint32 {
	event := m.Original()
	hash := uint32(maphash.String(fingerprintSeed, event.Stream)) + uint32(event.Number)
	return hash<<1 | 1
}

// wasAcked reports whether m is the redelivery of a message that this worker has acked.
func (r *redeliveries) wasAcked(m *Message) bool {
	return m.Retries > 0 && (r.acked[m.id] == m.fingerprint || r.ackedBefore[m.id] == m.fingerprint)
}

// retryDue returns when the retry delay ends that m had at the last resize, or 0.
func (r *redeliveries) retryDue(m *Message) time.Duration { return r.failedBeforeResize[m.id].due }

// restoreRetries raises m.Retries to the worker's own count, if m is a redelivery that failed before the last resize.
// An old server has counted from 1 again since then, so its count stays too low for all later attempts.
func (r *redeliveries) restoreRetries(m *Message) {
	if m.Retries > 0 && r.failedBeforeResize[m.id].retries > 0 {
		m.Retries = max(m.Retries, r.failed[m.id].retries)
	}
}

func (r *redeliveries) hasFailed(m *Message) bool {
	_, isKnown := r.failed[m.id]
	return isKnown
}

// recordAck remembers an acked message. The older generation is dropped when the newer one holds a window of acks.
func (r *redeliveries) recordAck(m *Message, windowSize int) {
	capacity := max(len(r.ackedBefore), min(windowSize, largestWindow)) // an earlier window may have been larger
	if len(r.acked) >= capacity {
		r.acked, r.ackedBefore = r.ackedBefore, r.acked
		clear(r.acked)
	}

	r.acked[m.id] = m.fingerprint
	delete(r.failed, m.id)
}

// recordFailure remembers a message that is nacked for a retry at the time due.
func (r *redeliveries) recordFailure(m *Message, due time.Duration) {
	r.failed[m.id] = failure{retries: m.Retries + 1, due: due}
}

// recordResize keeps the current failures for the messages that the resize brings back.
func (r *redeliveries) recordResize() { r.failedBeforeResize = maps.Clone(r.failed) }

// pruneFailures forgets the failures whose delay has ended, if there are far more failures than fit in a window. Most
// of these messages are parked, or went to other workers.
func (r *redeliveries) pruneFailures(now time.Duration, windowSize int) {
	if int64(len(r.failed)) > 2*int64(max(largestWindow, windowSize)) {
		maps.DeleteFunc(r.failed, func(_ uuid.UUID, f failure) bool { return f.due < now })
	}
}

// The callers of the methods below hold mu.

// recordFailures records messages that are nacked for a retry at the time due.
func (s *Subscription) recordFailures(all []*Message, due time.Duration) {
	now := s.now()
	s.redeliveries.pruneFailures(now, s.sizing.size)

	for _, m := range all {
		if !s.redeliveries.hasFailed(m) {
			s.sizing.outcomes.addFailure(now)
		}
		s.redeliveries.recordFailure(m, due)
	}
}

// isHeldBack reports whether a message that a resize has brought back must stay in ready until its retry delay ends.
// After a long wait its handler could miss the timeout. So deliverNext delays such a message with another nack
// instead, unless that would park it.
func (s *Subscription) isHeldBack(m *Message, now time.Duration) bool {
	due := s.redeliveries.retryDue(m)
	if now >= due {
		return false
	}

	isShortWait := due-m.receivedAt <= s.messageTimeout()/8
	return isShortWait || s.cfg.isLastRetry(m.Retries, s.settings.last.Load())
}
