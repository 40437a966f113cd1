package feed_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

var givingUp = map[string]listener.Policy{
	"hold": listener.RetryThenHold(1),
	"skip": listener.RetryThenSkip(1),
	"park": listener.RetryThenPark(1, "dead"),
}

// pickyIndex is an index whose generations reject some documents. Each document has a key of its own by default.
type pickyIndex struct {
	*process
	rejects func(generation int, d document) bool
	log     locked.Text
	key     func(eventstore.ResolvedEvent) string
}

func newPickyIndex(t *testing.T, rejects func(generation int, d document) bool) *pickyIndex {
	t.Helper()
	return &pickyIndex{
		process: &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()},
		rejects: rejects,
		key:     func(e eventstore.ResolvedEvent) string { return fmt.Sprint(e.Event.Number) },
	}
}

func (x *pickyIndex) Write(ctx context.Context, generation int, documents []document) error {
	if slices.ContainsFunc(documents, func(d document) bool { return x.rejects(generation, d) }) {
		return errors.New("the mapping rejects the document")
	}
	return x.process.Write(ctx, generation, documents)
}

// run runs a feed for ten minutes, after which the generation want must serve searches. meanwhile is optional.
func (x *pickyIndex) run(t *testing.T, c *eventstore.Client, policy listener.Policy, generation, want int, meanwhile ...func()) {
	t.Helper()
	cfg := x.config(generation)
	cfg.Listener.OnFailure = policy
	cfg.Listener.Key = x.key
	cfg.Listener.Logger = slog.New(slog.NewTextHandler(&x.log, nil))
	f, err := feed.New(c, cfg, numbers, x)
	require.NoError(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()

	after(5 * time.Minute)
	for _, do := range meanwhile {
		do()
	}
	after(5 * time.Minute)
	require.Equal(t, want, f.Status().Live.Number)
	cancel()
	require.NoError(t, <-done)
}

func TestNoSwitchToAGenerationThatLacksDocuments(t *testing.T) {
	for name, policy := range givingUp {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				x := newPickyIndex(t, func(generation int, d document) bool { return generation == 2 && d == 3 })
				write(t, c, 10)
				x.run(t, c, policy, 1, 1)

				for restart := range 2 {
					x.run(t, c, policy, 2, 1, func() { write(t, c, 1) })
					require.Equal(t, []int{11 + restart, 10 + restart}, []int{x.count(1), x.count(2)}, "both are kept up to date")
				}
				require.Regexp(t, `generation 2 lacks documents that generation 1 has: .*3@s: the mapping rejects`, x.log.String())

				x.run(t, c, policy, 3, 3)
				x.want(t, 3, 12)

				x.rejects = func(int, document) bool { return false }
				x.run(t, c, policy, 2, 2) // the records of the earlier generation 2 do not count
				x.want(t, 2, 12)
			})
		})
	}
}

func TestTheSwitchFollowsOnceTheHeldDocumentsAreWritten(t *testing.T) {
	for _, rejected := range []document{1, 150} { // a listener holds at most 100 keys, and then waits
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			var isFixed atomic.Bool
			x := newPickyIndex(t, func(generation int, d document) bool { return generation == 2 && d < rejected && !isFixed.Load() })
			write(t, c, 200)
			x.run(t, c, givingUp["hold"], 1, 1)
			x.run(t, c, givingUp["hold"], 2, 1)
			x.run(t, c, givingUp["hold"], 2, 2, func() { isFixed.Store(true) })
			x.want(t, 2, 200)
		})
	}
}

func TestAnOperatorCanAcceptSkippedDocuments(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		x := newPickyIndex(t, func(generation int, d document) bool { return generation == 2 && d == 3 })
		write(t, c, 10)
		x.run(t, c, givingUp["skip"], 1, 1)
		x.run(t, c, givingUp["skip"], 2, 2, func() {
			require.Contains(t, x.log.String(), `truncate the stream \"skipped-search/2\"`)
			x.mu.Lock()
			delete(x.found, 3)
			delete(x.generations[1], 3)
			x.mu.Unlock()
			require.NoError(t, c.TruncateBefore(t.Context(), "skipped-search/2", 1))
		})
	})
}

// This includes the first generation, and a change of the policy.
func TestADocumentThatEveryGenerationLacksPreventsNoSwitch(t *testing.T) {
	for _, policies := range [][2]string{{"hold", "hold"}, {"skip", "skip"}, {"park", "park"}, {"skip", "hold"}, {"hold", "skip"}} {
		t.Run(policies[0]+", then "+policies[1], func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				x := newPickyIndex(t, func(_ int, d document) bool { return d == 3 })
				write(t, c, 10)
				x.run(t, c, givingUp[policies[0]], 1, 1)
				x.run(t, c, givingUp[policies[1]], 2, 2)
				require.Equal(t, 9, x.count(2))
			})
		})
	}
}

func TestAKeyThatBothGenerationsHold(t *testing.T) {
	for firstHeld, want := range map[document]int{2: 1, 5: 2, 7: 2} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			x := newPickyIndex(t, func(generation int, d document) bool { return d == []document{5, firstHeld}[generation-1] })
			x.key = nil
			write(t, c, 10)
			x.run(t, c, givingUp["hold"], 1, 1)
			x.run(t, c, givingUp["hold"], 2, want)
		})
	}
}
