package feed_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/listener"
)

func TestAFeedContinuesAndRebuilds(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		for run, generation := range []int{1, 1, 2, 1} { // a number can be used again
			write(t, c, 250)
			f, stop := start(t, c, p.config(generation), p)
			after(time.Second)
			write(t, c, 10)
			after(time.Second)
			p.want(t, generation, 260*(run+1))
			status := f.Status()
			require.Equal(t, generation, status.Live.Number)
			require.Equal(t, eventstore.After(int64(260*(run+1)-1)), status.Live.Checkpoint)
			require.Zero(t, status.Next)
			require.NoError(t, stop())
		}
		require.Zero(t, p.repeated, "no document is sent twice to a generation")
	})
}

// A stream without events has an empty index.
func TestTheIndexOfAnEmptyStream(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		_, stop := start(t, c, p.config(1), p)
		after(time.Second)
		p.want(t, 1, 0)
		write(t, c, 1)
		after(time.Second)
		p.want(t, 1, 1)
		require.NoError(t, stop())
	})
}

// Searches see one complete generation, also after a crash. The process is killed before or after each call of a rebuild, while
// events are written. The next process completes the rebuild. The server checks what searches see at each moment.
func TestCrashesAtEveryPointOfARebuild(t *testing.T) {
	for _, call := range []string{
		"generations", "load search/1", "write 1", "save", "create", "write 2", "switch", "remove", "delete",
	} {
		for _, after := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, after: %v", call, after), func(t *testing.T) {
				n := 1
				for crashDuringARebuild(t, call, after, n) {
					n++
				}
				require.Greater(t, n, 1, "the rebuild has no such call")
			})
		}
	}
}

// crashDuringARebuild kills the process at a call, before it or after it. n says which one of several such calls. It returns
// false if there are fewer.
func crashDuringARebuild(t *testing.T, call string, isAfter bool, n int) (crashed bool) {
	t.Helper()
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		shared, store := newSearchEngine(t), listener.MemoryStore()
		write(t, c, 30)
		first := &process{searchEngine: shared, store: store}
		_, stop := start(t, c, first.config(1), first)
		after(time.Second)
		require.NoError(t, stop())

		var count atomic.Int64
		var dead atomic.Bool
		victim := &process{searchEngine: shared, store: store, fault: func(name string, after bool) error {
			if name == call && after == isAfter && count.Add(1) == int64(n) {
				dead.Store(true)
			}
			if dead.Load() { // a dead process changes nothing any more
				return errors.New("the process was killed")
			}
			return nil
		}}
		cfg := victim.config(2)
		cfg.Listener.SaveEvery, cfg.Rate = 10, 50
		write(t, c, 5)
		_, stop = start(t, c, cfg, victim)
		write(t, c, 5)
		after(300 * time.Millisecond)
		write(t, c, 5)
		after(3 * time.Second)
		_ = stop()
		crashed = dead.Load()

		write(t, c, 5)
		next := &process{searchEngine: shared, store: store}
		_, stop = start(t, c, next.config(2), next)
		after(time.Second)
		next.want(t, 2, 50)
		require.NoError(t, stop())
	})
	return crashed
}

// Each call fails with a probability of a half, before or after its effect, and connections to the EventStore are cut.
func TestNoDocumentIsLostWithAFailingIndex(t *testing.T) {
	for seed := range uint64(20) {
		bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
			random := rand.New(rand.NewPCG(seed, 0))
			choices := make(chan int, 10_000) // because several goroutines make calls
			for range cap(choices) {
				choices <- random.IntN(4)
			}
			var repaired atomic.Bool
			p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
			p.fault = func(call string, after bool) error {
				if choice := <-choices; !repaired.Load() && (choice == 0 || choice == 1 && after) {
					return fmt.Errorf("%s has failed", call)
				}
				return nil
			}
			total := 0
			for _, generation := range []int{1, 2, 3} {
				_, stop := start(t, c, p.config(generation), p)
				for range 5 {
					write(t, c, 20)
					total += 20
					srv.Cut()
					after(time.Duration(random.IntN(3000)) * time.Millisecond)
				}
				if generation == 3 {
					repaired.Store(true)
					after(5 * time.Minute)
					p.want(t, 3, total)
				}
				_ = stop() // its last checkpoint may not be saved
			}
		})
		require.False(t, t.Failed(), "seed %d", seed)
	}
}

// The live generation stores a document, but Write returns an error. So its checkpoint stays before that document. The
// feed must not switch until the new generation has the document too, also after a restart.
func TestTheSwitchWaitsForTheDocumentsOfAFailedWrite(t *testing.T) {
	for _, restart := range []bool{false, true} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			var switchFails, writesFail atomic.Bool
			p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore(), fault: func(call string, after bool) error {
				if switchFails.Load() && call == "switch" || writesFail.Load() && (call == "write 1" && after || call == "write 2") {
					return listener.ErrStoreUnavailable
				}
				return nil
			}}
			write(t, c, 10)
			_, stop := start(t, c, p.config(1), p)
			after(time.Second)
			require.NoError(t, stop())

			switchFails.Store(true)
			f, stop := start(t, c, p.config(2), p)
			after(time.Second)
			writesFail.Store(true)
			write(t, c, 1)
			after(time.Second)
			require.Equal(t, []int{11, 10}, []int{p.count(1), p.count(2)})
			if restart {
				require.NoError(t, stop())
				f, stop = start(t, c, p.config(2), p)
			}
			switchFails.Store(false)
			after(time.Minute)
			require.Equal(t, 1, f.Status().Live.Number)

			writesFail.Store(false)
			after(2 * time.Minute)
			p.want(t, 2, 11)
			require.NoError(t, stop())
		})
	}
}

// While the new generation cannot be written or used, the old one is kept up to date.
func TestTheOldGenerationIsKeptUpToDate(t *testing.T) {
	for _, broken := range []string{"load search/2", "create", "write 2", "switch"} {
		t.Run(broken, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
				write(t, c, 10)
				_, stop := start(t, c, p.config(1), p)
				after(time.Second)
				require.NoError(t, stop())
				var repaired atomic.Bool
				p.fault = func(call string, _ bool) error {
					if call == broken && !repaired.Load() {
						return errors.New("broken")
					}
					return nil
				}
				f, stop := start(t, c, p.config(2), p)
				for i := range 100 {
					write(t, c, 1)
					after(time.Second)
					require.Equal(t, 11+i, p.count(1))
				}
				require.Equal(t, 1, f.Status().Live.Number)
				repaired.Store(true)
				after(time.Minute)
				p.want(t, 2, 110)
				require.NoError(t, stop())
			})
		})
	}
}

// A rebuild that was begun and is not wanted any more is deleted, and so is what is left of an old one.
func TestOtherGenerationsAreDeleted(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		write(t, c, 10)
		_, stop := start(t, c, p.config(1), p)
		after(time.Second)
		require.NoError(t, stop())
		cfg := p.config(2)
		cfg.Rate = 1
		_, stop = start(t, c, cfg, p)
		after(3500 * time.Millisecond)
		require.NoError(t, stop())
		require.Equal(t, 3, p.count(2))
		_, stop = start(t, c, p.config(3), p)
		after(time.Second)
		p.want(t, 3, 10)
		require.NoError(t, stop())
	})
}

// If the index is lost, its checkpoints are not used any more.
func TestALostIndexIsBuiltAgain(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := listener.MemoryStore()
		write(t, c, 10)
		for range 2 {
			p := &process{searchEngine: newSearchEngine(t), store: store}
			_, stop := start(t, c, p.config(1), p)
			after(time.Second)
			p.want(t, 1, 10)
			require.NoError(t, stop())
		}
	})
}

// Two processes share an index, and one has the lease. It is killed during a rebuild, and the other one completes it.
func TestTwoProcessesWithALease(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		shared := newSearchEngine(t)
		write(t, c, 100)
		config := func(generation int) feed.Config {
			return feed.Config{
				Listener:   listener.Config{Name: "search", Stream: "s", Store: listener.StreamStore(c, "checkpoint-")},
				Generation: generation, Rate: 10,
			}
		}
		_, stop := start(t, c, config(1), &process{searchEngine: shared})
		after(15 * time.Second)
		require.NoError(t, stop())

		var dead atomic.Bool
		first := &process{searchEngine: shared, fault: func(string, bool) error {
			if dead.Load() {
				return errors.New("the process was killed")
			}
			return nil
		}}
		victim := srv.Client(t)
		cfg := config(2)
		cfg.Listener.Store = listener.StreamStore(victim, "checkpoint-")
		working, stopFirst := start(t, victim, cfg, first)
		after(time.Second)
		waiting, stopSecond := start(t, c, config(2), &process{searchEngine: shared})
		after(4 * time.Second)
		require.Equal(t, 2, working.Status().Next.Number)
		require.InDelta(t, 50, working.Status().Next.Lag, 10)
		require.Zero(t, waiting.Status().Live.Number)
		require.Equal(t, listener.StateWaiting, waiting.Status().Live.State)
		require.Contains(t, waiting.Status().Live.Next, "releases the lease")

		dead.Store(true)
		require.NoError(t, victim.Close())
		write(t, c, 1)
		after(16 * time.Second)
		require.Equal(t, 1, waiting.Status().Live.Number)
		require.Equal(t, 101, shared.count(1), "the live generation is up to date again")
		after(10 * time.Second)
		shared.want(t, 2, 101)
		_ = stopFirst()
		require.NoError(t, stopSecond())
	})
}

func TestRunReturnsTheErrorOfADocument(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 1)
		broken := errors.New("broken")
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore(), fault: func(call string, _ bool) error {
			if call == "write 1" {
				return broken
			}
			return nil
		}}
		cfg := p.config(1)
		cfg.Listener.OnFailure = listener.RetryThenStop(2)
		f, err := feed.New(c, cfg, numbers, p)
		require.NoError(t, err)
		err = f.Run(t.Context())
		require.ErrorIs(t, err, broken)
		require.ErrorContains(t, err, `listener "search/1": `)
		require.NotContains(t, err.Error(), "OnInit")
		synctest.Wait()
	})
}

func TestInvalidConfigurations(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		for reason, change := range map[string]func(cfg *feed.Config){
			"Stream is empty":                  func(cfg *feed.Config) { cfg.Listener.Stream = "" },
			"Generation must not be negative":  func(cfg *feed.Config) { cfg.Generation = -1 },
			"Rate must not be negative":        func(cfg *feed.Config) { cfg.Rate = -1 },
			"OnInit, OnCaughtUp and OnNotice":  func(cfg *feed.Config) { cfg.Listener.OnCaughtUp = func(context.Context) {} },
			"Parallel must not be set":         func(cfg *feed.Config) { cfg.Listener.Parallel = 2 },
			"SaveAfter must not be negative, ": func(cfg *feed.Config) { cfg.Listener.SaveAfter = -1 },
		} {
			cfg := p.config(1)
			change(&cfg)
			_, err := feed.New(c, cfg, numbers, p)
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, reason)
		}
		_, err := feed.New[document](c, p.config(1), nil, p)
		require.ErrorContains(t, err, "the source is nil")
		_, err = feed.New(c, p.config(1), numbers, nil)
		require.ErrorContains(t, err, "the index is nil")
	})
}

func TestAFeedNoticesARestoreAndANewGenerationRepairsIt(t *testing.T) {
	restore.Run(t, func(t *testing.T, servers *restore.Pair) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		write(t, servers.Original.Direct, 3)
		write(t, servers.Backup.Direct, 5)
		_, stop := start(t, servers.Original.Direct, p.config(1), p)
		after(time.Second)
		require.NoError(t, stop())
		_, stop = start(t, servers.Backup.Direct, p.config(1), p)
		after(time.Second)
		err := stop()
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
		require.ErrorContains(t, err, "change Config.Generation")
		p.want(t, 1, 3)

		_, stop = start(t, servers.Backup.Direct, p.config(2), p)
		after(time.Second)
		require.NoError(t, stop())
		p.want(t, 2, 5)
	})
}

func TestTheLongestSaveAfterDoesNotPreventTheSwitch(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		write(t, c, 100)
		for _, generation := range []int{1, 2} {
			cfg := p.config(generation)
			cfg.Listener.SaveAfter = math.MaxInt64
			_, stop := start(t, c, cfg, p)
			after(time.Minute)
			require.NoError(t, stop())
			p.want(t, generation, 100)
		}
	})
}
