package persistent

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

func TestRedeliveriesRecognizeAMessage(t *testing.T) {
	const windowSize = 2
	type step func(*redeliveries)
	id := uuid.New()

	ack := func(r *redeliveries) { r.recordAck(&Message{id: id, fingerprint: 1}, windowSize) }
	ackTwin := func(r *redeliveries) { r.recordAck(&Message{id: id, fingerprint: 3}, windowSize) }
	ackWindow := func(r *redeliveries) {
		for range windowSize {
			r.recordAck(&Message{id: uuid.New(), fingerprint: 1}, windowSize)
		}
	}
	fail := func(r *redeliveries) { r.recordFailure(&Message{id: id, Retries: 4}, time.Second) }
	resize := (*redeliveries).recordResize

	for _, test := range []struct {
		name      string
		steps     []step
		reported  int // the server's count of retries
		retries   int
		due       time.Duration
		wasAcked  bool
		hasFailed bool
	}{
		{"unknown", nil, 1, 1, 0, false, false},
		{"acked", []step{ack}, 1, 1, 0, true, false},
		{"acked, but not a retry", []step{ack}, 0, 0, 0, false, false},
		{"another event with the ID", []step{ackTwin}, 1, 1, 0, false, false},
		{"acked a window ago", []step{ack, ackWindow}, 1, 1, 0, true, false},
		{"acked two windows ago", []step{ack, ackWindow, ackWindow}, 1, 1, 0, false, false},
		{"failed", []step{fail}, 1, 1, 0, false, true},
		{"failed, then acked", []step{fail, ack}, 1, 1, 0, true, false},
		{"failed before a resize", []step{fail, resize}, 1, 5, time.Second, false, true},
		{"the server counts more", []step{fail, resize}, 7, 7, time.Second, false, true},
		{"failed after a resize", []step{resize, fail}, 1, 1, 0, false, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := newRedeliveries()
			for _, do := range test.steps {
				do(&r)
			}

			m := &Message{id: id, fingerprint: 1, Retries: test.reported}
			require.Equal(t, test.wasAcked, r.wasAcked(m))
			require.Equal(t, test.hasFailed, r.hasFailed(m))
			require.Equal(t, test.due, r.retryDue(m))
			r.restoreRetries(m)
			require.Equal(t, test.retries, m.Retries)
		})
	}
}
