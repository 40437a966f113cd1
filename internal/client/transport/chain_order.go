package transport

import (
	"context"
	"math"
	"strconv"

	"github.com/goeventstore/eventstore/messages"
)

// KeepsOrder reports whether the server stores the appends of a Chain in their order, also between streams. admin says
// that the user is an administrator. See docs/maintainers/protocol.md, "Ordering and correlation".
func (s Session) KeepsOrder(ctx context.Context, admin bool) (bool, error) {
	// Answer without testing the server if we can. A Chain requires the leader, so the answer is no for a session that
	// accepts any node. Otherwise it is yes if the protocol itself guarantees the order.
	if !s.needsLeader || s.t.Protocol().Chains {
		return s.needsLeader, nil
	}

	for attempt := 1; ; attempt++ {
		since20, err := s.KnowsFilters(ctx)
		if since20 || err != nil {
			return since20 && admin, err
		}

		keeps, known, err := s.probeOrder(ctx)
		if known || err != nil || attempt == orderAttempts {
			return keeps, err
		}
	}
}

const (
	// orderProbes is how many appends we send to test whether a server handles them in order. Servers before 20.6 use
	// four threads by default, so a handful of appends could stay in order by luck.
	orderProbes = 256
	// orderAttempts is the most times that we run the ordering test while its result is inconclusive.
	orderAttempts = 3
)

// probeOrder tests whether appends to different streams stay in order. Before 20.6, that depends on the server's
// BetterOrdering option. We send empty appends with an impossible expected version, and check that the rejections come
// back in the order of sending. known is false if a reply is missing or unusable.
func (s Session) probeOrder(ctx context.Context) (keeps, known bool, err error) {
	c := s.Chain()
	if c.Broken() {
		return false, false, nil
	}

	links := make([]*Link, orderProbes)
	for i := range links {
		links[i] = c.send(&messages.Append{Stream: "order-question-" + strconv.Itoa(i), Expected: math.MaxInt32 - 1})
	}

	keeps, known = true, true
	for i, l := range links {
		if err := l.Wait(ctx); err != nil {
			return false, false, err
		}
		keeps = keeps && l.reply == int64(i+1)
		known = known && l.conflict
	}
	return keeps && known, known, nil
}
