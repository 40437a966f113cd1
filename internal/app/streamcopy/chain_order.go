package streamcopy

import (
	"context"
	"math"
	"strconv"

	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// keepsOrder reports whether the server stores the appends of a chain in their order, also between streams. admin says
// that the user is an administrator. See docs/maintainers/protocol.md, "Ordering and correlation".
func keepsOrder(ctx context.Context, s transport.Session, admin bool) (bool, error) {
	// Answer without testing the server if we can. A chain requires the leader, so the answer is no for a session that
	// accepts any node. Otherwise it is yes if the protocol itself guarantees the order.
	if !s.NeedsLeader() || s.Protocol().Chains {
		return s.NeedsLeader(), nil
	}

	for attempt := 1; ; attempt++ {
		since20, err := s.KnowsFilters(ctx)
		if since20 || err != nil {
			return since20 && admin, err
		}

		keeps, known, err := probeOrder(ctx, newChain(s))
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
func probeOrder(ctx context.Context, c *chain) (keeps, known bool, err error) {
	if c.isBroken() {
		return false, false, nil
	}

	links := make([]*chainLink, orderProbes)
	for i := range links {
		links[i] = c.sendRegardless(&messages.Append{Stream: "order-question-" + strconv.Itoa(i), Expected: math.MaxInt32 - 1})
	}

	keeps, known = true, true
	for i, l := range links {
		if err := l.wait(ctx); err != nil {
			return false, false, err
		}
		keeps = keeps && l.reply == int64(i+1)
		known = known && l.conflict
	}
	return keeps && known, known, nil
}
