package subscription

import (
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// Stats has the state and the counters of a subscription.
type Stats struct {
	// Live is true when Recv has returned all stored events and the subscription receives new ones as they are written.
	// NoticeCaughtUp and NoticeFellBehind report its changes.
	Live bool
	// Lag is how many events Recv has not returned yet, as far as the client knows. It is -1 when the client does not
	// know:
	//
	//   - While the subscription receives new events, Lag is Buffered.
	//   - While it reads a stream, or has lost the connection, Lag is the number of event numbers from the checkpoint to
	//     End. This counts deleted events and events that the filter does not pick. It does not count events that were
	//     written after the last page.
	//   - While it reads AllStreams, or has lost the connection, Lag is -1, because positions do not count events. The
	//     difference between the Commit of End and that of the checkpoint is a number of bytes in the log, and shows the
	//     progress.
	Lag int64
	// End is the end of the stream, as far as the client knows from the confirmation, the pages and the new events.
	End eventstore.Checkpoint
	// Buffered is how many events the client has received that Recv has not returned yet.
	Buffered int
	// Pages is how many pages were read.
	Pages int64
	// Resubscriptions is how often the server has confirmed the subscription again, after lost connections and after
	// too many events had waited for Recv.
	Resubscriptions int64
	// Heard is when the last byte arrived on the connection of the subscription. Without new events the server sends
	// heartbeats. While the connection works, the last byte is therefore never older than the interval and the timeout
	// of WithHeartbeat together. Over gRPC, Heard also advances while the client waits for the reply to a ping.
	Heard time.Time
	_     struct{}
}

// Stats returns the state and the counters of the subscription.
func (s *Subscription) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	stats := s.stats
	stats.End = s.end
	if s.exchange != nil {
		stats.Buffered += s.exchange.Held()
		stats.Heard = s.exchange.Heard()
	}
	switch {
	case s.state == receiving:
		stats.Lag = int64(stats.Buffered)
	case s.all:
		stats.Lag = -1
	default:
		stats.Lag = max(0, ordering.NextNumber(stats.End)-ordering.NextNumber(s.from))
	}
	return stats
}
