package feed_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/listener"
)

func TestAnErrorOfTheOldGenerationDoesNotEndTheRebuild(t *testing.T) {
	broken := func(call string, err error) func(*testing.T, *process) {
		return func(_ *testing.T, p *process) {
			p.fault = func(name string, _ bool) error {
				if name == call {
					return err
				}
				return nil
			}
		}
	}
	stored := func(text string) func(*testing.T, *process) {
		return func(t *testing.T, p *process) {
			t.Helper()
			var at eventstore.Checkpoint
			require.NoError(t, at.UnmarshalText([]byte(text)))
			require.NoError(t, p.store.Save(t.Context(), "search/1", at))
		}
	}

	for name, damage := range map[string]func(*testing.T, *process){
		"a rejected document":             broken("write 1", errors.New("no such field")),
		"an index that is down":           broken("write 1", listener.ErrStoreUnavailable),
		"an unreadable checkpoint":        broken("load search/1", errors.New("damaged")),
		"a checkpoint past the end":       stored("after 1000"),
		"a checkpoint of a later release": stored("after 5 with more"),
		"a checkpoint of $all":            stored("after C:100/P:100"),
		"lost records of held events":     stored("after 5 held 17"),
	} {
		// The rebuild is over before the old generation ends, or long after it.
		for _, rate := range []float64{0, 1} {
			t.Run(fmt.Sprintf("%s, rate %v", name, rate), func(t *testing.T) {
				bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
					p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
					write(t, c, 100)
					_, stop := start(t, c, p.config(1), p)
					after(time.Second)
					require.NoError(t, stop())

					damage(t, p)
					write(t, c, 1)
					cfg := p.config(2)
					cfg.Rate = rate
					cfg.Listener.OnFailure = listener.RetryThenStop(2)
					_, stop = start(t, c, cfg, p)
					after(10 * time.Minute)
					require.NoError(t, stop())
					p.want(t, 2, 101)
				})
			})
		}
	}
}

func TestAnErrorOfBothGenerationsEndsRun(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		write(t, c, 1)
		_, stop := start(t, c, p.config(1), p)
		after(time.Second)
		require.NoError(t, stop())

		p.fault = func(call string, _ bool) error {
			if strings.HasPrefix(call, "write") {
				return errors.New("broken")
			}
			return nil
		}
		write(t, c, 1)
		cfg := p.config(2)
		cfg.Listener.OnFailure = listener.RetryThenStop(2)
		_, stop = start(t, c, cfg, p)
		after(time.Minute)
		require.ErrorAs(t, stop(), new(*listener.HandlerError))
		require.Equal(t, 1, p.count(1))
	})
}

// The old generation has written the documents of events that the server then loses. The new one never gets those.
func TestARestoreDuringARebuild(t *testing.T) {
	restore.Run(t, func(t *testing.T, servers *restore.Pair) {
		var isRestored atomic.Bool
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		servers.Write(t, "s", restore.Texts("kept", 3)...)
		_, stop := start(t, servers.Client, p.config(1), p)
		after(time.Second)
		require.NoError(t, stop())

		// Generation 2 is created only after the restore.
		p.fault = func(call string, _ bool) error {
			if call == "create" && !isRestored.Load() {
				return listener.ErrStoreUnavailable
			}
			return nil
		}
		_, stop = start(t, servers.Client, p.config(2), p)
		servers.Original.Write(t, "s", restore.Texts("lost", 2)...)
		after(time.Second)
		require.Equal(t, 5, p.count(1))

		p.mu.Lock()
		p.live = 0 // searches may lose the documents of the lost events
		clear(p.found)
		p.mu.Unlock()
		servers.Restore()
		isRestored.Store(true)
		after(5 * time.Minute)
		require.NoError(t, stop())
		p.want(t, 2, 3)
	})
}
