package subscription

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// laterEnd lets a subscription become live while others keep writing.
//
// Pages of $all over TCP, those of an index, and those that partitions share report the end only if nothing was written during a
// round trip. So when the pages go on after the confirmed end, the subscription asks for the last event, and stops reading once it has
// passed that one. Two simpler ends do harm:
//
//   - The confirmed end loses an event. One that is written while the server confirms can be neither before that end nor among the
//     live events.
//   - An end that was read long ago reports NoticeCaughtUp too early. A slow consumer passes it sooner or later, and may be thousands
//     of events behind by then.
type laterEnd struct {
	at       eventstore.Checkpoint // where the stream ended some time after the confirmation; End if that is unknown
	expiry   time.Time             // a subscription that gets there later is still far behind
	isWanted bool                  // it must be read before the next page
}

// A laterEnd expires after laterEndTime, or on a slow link after laterEndTrips times the duration of its request.
const (
	laterEndTime  = time.Second
	laterEndTrips = 10
)

// checkLaterEnd is called after a page that began after the confirmed end. It ends the pages, or decides whether to read the end again.
func (s *Subscription) checkLaterEnd() {
	end := &s.laterEnd
	isPassed := ordering.After(s.next, end.at)
	hasExpired := !time.Now().Before(end.expiry)
	switch {
	case hasExpired:
		end.isWanted = isPassed || end.at.IsEnd()
	case isPassed:
		s.pages.close() // a pager frees what it has read ahead only at its own end
		s.startReceiving()
	}
}

// readLaterEnd ignores a failure, so that the pages go on until the next attempt.
func (s *Subscription) readLaterEnd(ctx context.Context) {
	opts := []eventstore.ReadOption{eventstore.Options(s.cfg.CallOptions...), eventstore.RawLinks()}
	if s.followsIndex() { // it can stay behind the log
		opts = append(opts, *s.filter)
	}
	began := time.Now()
	last, err := s.client.LastEvent(ctx, s.cfg.Stream, opts...)
	lifetime := max(laterEndTime, laterEndTrips*time.Since(began))
	s.laterEnd = laterEnd{at: eventstore.End, expiry: time.Now().Add(lifetime)}
	if err == nil {
		s.laterEnd.at = last.Checkpoint()
	}
}
