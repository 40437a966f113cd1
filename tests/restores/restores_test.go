package restores

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	goleak.VerifyTestMain(m)
}

// Consecutive seeds go through all pairs of a consumer and a route.
func TestEachConsumerGetsOneHistoryOrAnError(t *testing.T) {
	for seed := range faultnet.Seeds(t, 2*len(consumers)*len(routes)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			t.Parallel()
			c := consumers[seed%uint64(len(consumers))]
			p := newPlan(seed, c, routes[seed/uint64(len(consumers))%uint64(len(routes))])
			if mistake := execute(t, p, c); mistake != nil {
				t.Errorf("%s: %v\n%+v\n%s", c.name, mistake, p, faultnet.Repeat(t, faultnet.Random(seed, faultnet.Options{})))
			}
		})
	}
}

// requireMixed fails unless one of the first plans gives the consumer events of two histories.
func requireMixed(t *testing.T, c consumer, via route, change func(*plan)) {
	t.Helper()
	const seeds = 100
	for seed := range uint64(seeds) {
		p := newPlan(seed, c, via)
		change(&p)
		if p.Fault.restores() && errors.Is(execute(t, p, c), errMixed) {
			return
		}
	}
	t.Errorf("none of %d plans has found the bug", seeds)
}

// The planted bug is a loop over pages that never checks the history.
func TestAReaderWithoutTheCheckIsCaught(t *testing.T) {
	naive := consumer{open: func(r *run, c *eventstore.Client) consume {
		return func(ctx context.Context) (string, error) {
			var got strings.Builder
			for from := eventstore.Start; ; {
				page, err := c.ReadPage(ctx, stream, from, 10)
				for _, e := range page.Events {
					r.collect(&got, e)
				}
				if err != nil || page.End {
					return got.String(), err
				}
				from = page.Next
			}
		}
	}}
	for _, via := range routes {
		t.Run(string(via), func(t *testing.T) {
			t.Parallel()
			requireMixed(t, naive, via, func(*plan) {})
		})
	}
}

// The check compares IDs, so new events with the IDs of the lost ones disable it. Each consumer must then mix two
// histories, which shows that the plans reach the places where it depends on the check.
func TestADisabledCheckIsCaught(t *testing.T) {
	for i, c := range consumers {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			requireMixed(t, c, routes[i%len(routes)], func(p *plan) {
				p.ReusesIDs, p.HasEpoch, p.New, p.NewPadding = true, false, p.Lost, p.Padding
			})
		})
	}
}
