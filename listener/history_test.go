package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// texts is a handler that records the data of the events of account-1.
type texts struct {
	mu  sync.Mutex
	all []string
}

func (h *texts) handle(_ context.Context, e eventstore.ResolvedEvent) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if e.Event != nil && e.Event.Stream == "account-1" && (!e.All || e.Link == nil) {
		h.all = append(h.all, string(e.Event.Data))
	}
	return nil
}

// take returns what was recorded since the last call.
func (h *texts) take() (all []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	all, h.all = h.all, nil
	return all
}

// sources are the ways to follow account-1.
var sources = map[string]listener.Config{
	"stream":   {Name: "l", Stream: "account-1"},
	"category": {Name: "l", Stream: "$ce-account"},
	"all":      {Name: "l", Stream: eventstore.AllStreams},
	"filter":   {Name: "l", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("account-")},
}

// runFor runs a listener for some time.
func runFor(t *testing.T, l *listener.Listener, d time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	return l.Run(ctx)
}

func useFanout(t *testing.T, c *eventstore.Client, cfg *listener.Config) {
	t.Helper()
	fan, err := listener.NewFanout(c, listener.FanoutConfig{Stream: cfg.Stream, Where: cfg.Where})
	require.NoError(t, err)
	cfg.Fanout = fan
	go func() { _ = fan.Run(t.Context()) }()
	synctest.Wait()
}

// The new events have the positions of the lost ones, or others.
var newPrefixes = []string{"new", "longer than before"}

func TestARestoreIsNoticedAfterARestart(t *testing.T) {
	for source, cfg := range sources {
		for _, prefix := range newPrefixes {
			t.Run(source+"/"+prefix, func(t *testing.T) {
				restore.Run(t, func(t *testing.T, p *restore.Pair) {
					var got texts
					cfg.Store = listener.FileStore(t.TempDir())
					run := func(c *eventstore.Client) error {
						return runFor(t, newOfKind(t, "plain", c, cfg, got.handle), time.Minute)
					}
					p.Write(t, "account-1", "kept")
					p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
					p.Backup.Write(t, "account-1", restore.Texts(prefix, 6)...)
					require.NoError(t, run(p.Original.Direct))
					require.NoError(t, run(p.Original.Direct))
					require.Len(t, got.take(), 4)

					for range 2 {
						err := run(p.Backup.Direct)
						require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
						require.ErrorContains(t, err, `save a checkpoint from before the change as "l" with Store.Save`)
						require.Empty(t, got.take())
					}
					require.NoError(t, cfg.Store.Save(t.Context(), "l", eventstore.Start))
					require.NoError(t, run(p.Backup.Direct))
					require.Len(t, got.take(), 7)
				}, eventstoretest.Projections())
			})
		}
	}
}

// After a restore, a listener ends with an error instead of silently skipping events.
func TestARestoreIsNoticedWhileTheListenerRuns(t *testing.T) {
	for source, cfg := range sources {
		for _, kind := range []string{"plain", "parallel", "batch", "tx", "fan-out"} {
			for _, prefix := range newPrefixes {
				t.Run(source+"/"+kind+"/"+prefix, func(t *testing.T) {
					restore.Run(t, func(t *testing.T, p *restore.Pair) {
						p.Write(t, "account-1", "kept")
						p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
						p.Backup.Write(t, "account-1", restore.Texts(prefix, 6)...)
						cfg, kind := cfg, kind
						if kind == "fan-out" { // it sees none of the lost events
							kind = "plain"
							useFanout(t, p.Client, &cfg)
						}
						var got texts
						l := newOfKind(t, kind, p.Client, cfg, got.handle)
						time.AfterFunc(5*time.Second, p.Restore)
						require.ErrorIs(t, runFor(t, l, time.Minute), eventstore.ErrHistoryChanged)
						require.ErrorIs(t, runFor(t, l, time.Minute), eventstore.ErrHistoryChanged, "also in the next run")
						require.Equal(t, append([]string{"kept"}, restore.Texts("old", 3)...), got.take())
					}, eventstoretest.Projections())
				})
			}
		}
	}
}

// The client repeats the read of a page on the new connection, without a new subscription.
func TestARestoreIsNoticedBetweenTwoPages(t *testing.T) {
	for source, cfg := range sources {
		t.Run(source, func(t *testing.T) {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				p.Original.Write(t, "account-1", restore.Texts("old", 30)...)
				p.Backup.Write(t, "account-1", restore.Texts("new", 30)...)
				cfg.PageSize = 4
				l := newOfKind(t, "plain", p.Client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
					require.NotContains(t, string(e.Event.Data), "new0")
					if string(e.Event.Data) == "old0005" {
						p.Restore()
						time.Sleep(time.Second)
					}
					return nil
				})
				require.ErrorIs(t, runFor(t, l, time.Minute), eventstore.ErrHistoryChanged)
			}, eventstoretest.Projections())
		})
	}
}

// The checkpoint is beyond the end at first, and new events reach it while the listener waits for a follower.
func TestARestoreIsNoticedWhenNewEventsReachTheCheckpoint(t *testing.T) {
	for source, cfg := range sources {
		t.Run(source, func(t *testing.T) {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
				var got texts
				stop := start(t, newOfKind(t, "plain", p.Client, cfg, got.handle))
				time.Sleep(5 * time.Second)
				p.Restore()
				time.Sleep(5 * time.Second)
				p.Backup.Write(t, "account-1", restore.Texts("new", 6)...)
				time.Sleep(5 * time.Second)
				require.ErrorIs(t, stop(), eventstore.ErrHistoryChanged)
				require.Equal(t, restore.Texts("old", 3), got.take())
			}, eventstoretest.Projections())
		})
	}
}

// The backup has the last event that the handler got. Only events that the filter leaves out are lost, and new events that
// it picks get their positions.
func TestARestoreAfterEventsThatAreNotPicked(t *testing.T) {
	for _, kind := range []string{"plain", "parallel", "tx", "fan-out"} {
		for _, age := range []time.Duration{5 * time.Second, 2 * time.Minute} {
			t.Run(fmt.Sprint(kind, "/", age), func(t *testing.T) {
				restore.Run(t, func(t *testing.T, p *restore.Pair) {
					cfg, kind := sources["filter"], kind
					if kind == "fan-out" {
						kind = "plain"
						useFanout(t, p.Client, &cfg)
					}
					var got texts
					l := newOfKind(t, kind, p.Client, cfg, got.handle)
					stop := start(t, l)
					p.Write(t, "account-1", "kept")
					time.Sleep(2 * time.Second)
					before := l.Status().Checkpoint
					p.Original.Write(t, "journal-1", restore.Texts("old", 250)...)
					p.Backup.Write(t, "account-1", restore.Texts("new", 260)...)
					time.Sleep(age)
					hasMoved := l.Status().Checkpoint != before
					require.Equal(t, age > time.Minute, hasMoved)
					p.Restore()
					time.Sleep(time.Minute)
					if err := stop(); hasMoved {
						require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
						require.ErrorIs(t, runFor(t, l, time.Minute), eventstore.ErrHistoryChanged)
						require.Len(t, got.take(), 1)
					} else {
						require.NoError(t, err)
						require.Len(t, got.take(), 261, "the listener reads the gap again")
					}
				}, serverFilters())
			})
		}
	}
}

// serverFilters selects a dialect in which the server applies filters.
func serverFilters() eventstoretest.Option {
	var cfg server.Config
	if !overgrpc.Embedded() {
		cfg.Dialect = server.Dialect2310()
		cfg.Dialect.TLS = false
	}
	return eventstoretest.WithServer(cfg)
}

// The same for stored events, when the checkpoint is the end of a page and is saved at the end of the run.
func TestARestoreAfterPagesWithoutPickedEvents(t *testing.T) {
	for _, dialect := range []eventstoretest.Option{eventstoretest.ForceEmbedded(), serverFilters()} {
		restore.Run(t, func(t *testing.T, p *restore.Pair) {
			cfg := sources["filter"]
			cfg.Store = listener.MemoryStore()
			p.Write(t, "account-1", "kept")
			p.Original.Write(t, "journal-1", restore.Texts("old", 3)...)
			p.Backup.Write(t, "account-1", restore.Texts("new", 6)...)
			for range 2 {
				require.NoError(t, runFor(t, newOfKind(t, "plain", p.Original.Direct, cfg, succeed), 5*time.Second))
			}
			require.ErrorIs(t, runFor(t, newOfKind(t, "plain", p.Backup.Direct, cfg, succeed), time.Minute), eventstore.ErrHistoryChanged)
		}, dialect)
	}
}

func TestARestoreIsNoticedBeforeTheFirstEventAfterEnd(t *testing.T) {
	for source, cfg := range sources {
		t.Run(source, func(t *testing.T) {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
				p.Backup.Write(t, "account-1", restore.Texts("new", 6)...)
				cfg.From, cfg.Store = eventstore.End, listener.MemoryStore()
				require.NoError(t, runFor(t, newOfKind(t, "plain", p.Original.Direct, cfg, succeed), time.Second))
				require.ErrorIs(t, runFor(t, newOfKind(t, "plain", p.Backup.Direct, cfg, succeed), time.Minute), eventstore.ErrHistoryChanged)
			}, eventstoretest.Projections())
		})
	}
}

func TestAnInvalidPositionWithoutAnIDIsNotRetriedForever(t *testing.T) {
	for _, source := range []string{"all", "filter"} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 1)
			last, err := c.LastEvent(t.Context(), eventstore.AllStreams)
			require.NoError(t, err)
			write(t, c, 1, 5)
			cfg := sources[source]
			cfg.Store = listener.MemoryStore()
			inside := eventstore.Position{Commit: last.Position.Commit + 9, Prepare: last.Position.Commit + 9}
			require.NoError(t, cfg.Store.Save(t.Context(), "l", eventstore.AfterPosition(inside)))
			err = runFor(t, newOfKind(t, "plain", c, cfg, succeed), time.Minute)
			require.ErrorIs(t, err, eventstore.ErrHistoryChanged, source)
			require.ErrorContains(t, err, "Store.Save")
		})
	}
}

func TestChecksOfAnInvalidPositionWithoutAnIDShareTheirReads(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		last, err := c.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		write(t, c, 1, 5)
		cfg := sources["all"]
		cfg.Store = listener.MemoryStore()
		inside := eventstore.Position{Commit: last.Position.Commit + 9, Prepare: last.Position.Commit + 9}
		require.NoError(t, cfg.Store.Save(t.Context(), "l", eventstore.AfterPosition(inside)))
		var reads atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var m messages.AllRead
			if f.Command == messages.ReadAllEventsForward && m.Decode(f.Body) == nil && m.Commit == inside.Commit {
				reads.Add(1)
			}
			return eventstoretest.Pass
		})
		l := newOfKind(t, "plain", c, cfg, succeed)
		for range 10 {
			require.ErrorIs(t, l.Check(t.Context(), time.Minute), eventstore.ErrHistoryChanged)
			time.Sleep(5 * time.Second)
		}
		require.EqualValues(t, 5, reads.Load())
	})
}

func TestRemovedEventsAreNoChangedHistory(t *testing.T) {
	removals := map[string]func(ctx context.Context, c *eventstore.Client, stream string) error{
		"truncated": func(ctx context.Context, c *eventstore.Client, stream string) error {
			return c.TruncateBefore(ctx, stream, 3)
		},
		"deleted": func(ctx context.Context, c *eventstore.Client, stream string) error {
			_, err := c.Delete(ctx, stream, eventstore.Any)
			return err
		},
		"expired": func(ctx context.Context, c *eventstore.Client, stream string) error {
			_, err := c.SetMetadata(ctx, stream, eventstore.Any, eventstore.StreamMetadata{MaxAge: 30 * time.Second})
			return err
		},
	}
	for source, cfg := range sources {
		for name, remove := range removals {
			for _, isScavenged := range []bool{false, true} {
				t.Run(fmt.Sprint(source, "/", name, "/", isScavenged), func(t *testing.T) {
					restore.Run(t, func(t *testing.T, p *restore.Pair) {
						var got texts
						cfg.Store = listener.MemoryStore()
						p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
						require.NoError(t, runFor(t, newOfKind(t, "plain", p.Client, cfg, got.handle), time.Minute))
						require.Len(t, got.take(), 3)
						require.NoError(t, remove(t.Context(), p.Client, "account-1"))
						if isScavenged {
							_, err := p.Client.Scavenge(t.Context())
							require.NoError(t, err)
						}
						stop := start(t, newOfKind(t, "plain", p.Client, cfg, got.handle))
						time.Sleep(time.Minute)
						p.Original.Write(t, "account-1", "next")
						time.Sleep(5 * time.Second)
						require.NoError(t, stop())
						require.Equal(t, []string{"next"}, got.take())
					}, map[bool][]eventstoretest.Option{true: {eventstoretest.Projections()}}[source == "category"]...)
				})
			}
		}
	}
}

// After a scavenge, a read in the middle of a record returns the next one, as it does for a record that was removed.
func TestAScavengeDoesNotHideARestore(t *testing.T) {
	for _, source := range []string{"all", "filter"} {
		restore.Run(t, func(t *testing.T, p *restore.Pair) {
			var got texts
			cfg := sources[source]
			cfg.Store = listener.FileStore(t.TempDir())
			p.Original.Write(t, "account-1", restore.Texts("old", 5)...)
			require.NoError(t, runFor(t, newOfKind(t, "plain", p.Original.Direct, cfg, got.handle), time.Minute))
			require.Len(t, got.take(), 5)

			p.Backup.Write(t, "account-1", restore.Texts("longer than before", 10)...)
			p.Backup.Write(t, "other-1", "removed")
			_, err := p.Backup.Direct.HardDelete(t.Context(), "other-1", eventstore.Any)
			require.NoError(t, err)
			_, err = p.Backup.Direct.Scavenge(t.Context())
			require.NoError(t, err)
			err = runFor(t, newOfKind(t, "plain", p.Backup.Direct, cfg, got.handle), time.Minute)
			require.ErrorIs(t, err, eventstore.ErrHistoryChanged, source)
			require.ErrorContains(t, err, "but the event before this position is from")
			require.Empty(t, got.take())
		})
	}
}

// The client moves to a follower that gets the same events a few seconds later.
func TestALaggingFollowerIsNoChangedHistory(t *testing.T) {
	for _, source := range []string{"stream", "all", "filter"} {
		t.Run(source, func(t *testing.T) {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				all := restore.Texts("all", 5)
				p.Original.Write(t, "account-1", all[:3]...)
				p.Backup.Write(t, "account-1", all[:1]...)
				var got texts
				stop := start(t, newOfKind(t, "plain", p.Client, sources[source], got.handle))
				time.Sleep(5 * time.Second)
				p.Restore()
				time.Sleep(5 * time.Second)
				p.Backup.Write(t, "account-1", all[1:]...)
				time.Sleep(time.Minute)
				require.NoError(t, stop())
				require.Equal(t, all, got.take())
			})
		})
	}
}

// After a failover, a projection writes a lost link again, with another id.
func TestALinkThatWasWrittenAgainIsNoChangedHistory(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Write(t, "account-1", "first", "second")
		linkTo(t, p.Original.Direct, "links", "0@account-1")
		linkTo(t, p.Backup.Direct, "links", "0@account-1")
		linkTo(t, p.Backup.Direct, "links", "1@account-1")
		var got texts
		time.AfterFunc(5*time.Second, p.Restore)
		require.NoError(t, runFor(t, newOfKind(t, "plain", p.Client, listener.Config{Stream: "links"}, got.handle), time.Minute))
		require.Equal(t, []string{"first", "second"}, got.take())
	})
}

func TestLinksAreComparedByTheirTargets(t *testing.T) {
	for target, want := range map[string]error{"0@account-1": eventstore.ErrHistoryChanged, "-1@account-1": nil} {
		restore.Run(t, func(t *testing.T, p *restore.Pair) {
			p.Original.Write(t, "account-1", "old")
			p.Backup.Write(t, "account-1", "new")
			link := eventstore.EventData{ID: uuid.New(), Type: "$>", Data: []byte(target)}
			for _, n := range []restore.Node{p.Original, p.Backup} {
				_, err := n.Direct.AppendOne(t.Context(), "links", eventstore.Any, link)
				require.NoError(t, err)
			}
			time.AfterFunc(5*time.Second, p.Restore)
			require.ErrorIs(t, runFor(t, newOfKind(t, "plain", p.Client, listener.Config{Stream: "links"}, succeed), time.Minute), want)
		})
	}
}

// withoutIDs is a store that does not keep ids, because it does not pass the context on.
type withoutIDs struct{ listener.Store }

func (s withoutIDs) Save(_ context.Context, name string, at eventstore.Checkpoint) error {
	return s.Store.Save(context.Background(), name, at) //nolint:contextcheck // see above
}

// The stored checkpoint is valid on both servers, because the later ones could not be saved.
func TestAFailedSaveDoesNotHideARestore(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Original.Write(t, "account-1", "old")
		p.Backup.Write(t, "account-1", "new")
		store := &counting{Store: listener.MemoryStore(), fail: errors.New("the disk is full")}
		time.AfterFunc(5*time.Second, p.Restore)
		l := newOfKind(t, "plain", p.Client, listener.Config{Stream: "account-1", Store: store}, succeed)
		require.ErrorIs(t, runFor(t, l, time.Minute), eventstore.ErrHistoryChanged)
	})
}

func TestStoresOfPrograms(t *testing.T) {
	for name, store := range map[string]listener.Store{"wrapper": &counting{Store: listener.MemoryStore()}, "own": withoutIDs{listener.MemoryStore()}} {
		restore.Run(t, func(t *testing.T, p *restore.Pair) {
			var log locked.Text
			cfg := listener.Config{Stream: "account-1", Store: store, SaveEvery: 1, Logger: slog.New(slog.NewTextHandler(&log, nil))}
			p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
			p.Backup.Write(t, "account-1", restore.Texts("new", 6)...)
			l := newOfKind(t, "plain", p.Client, cfg, succeed)
			require.NoError(t, runFor(t, l, time.Minute))
			p.Restore()
			require.ErrorIs(t, runFor(t, l, time.Minute), eventstore.ErrHistoryChanged, name)
			logged := strings.Count(log.String(), "cannot be detected across restarts")
			err := runFor(t, newOfKind(t, "plain", p.Client, cfg, succeed), time.Minute)
			if wrapper, ok := store.(*counting); ok {
				require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
				require.Zero(t, logged)
				require.Equal(t, []eventstore.Checkpoint{eventstore.After(0), eventstore.After(1), eventstore.After(2)}, wrapper.savedCheckpoints())
			} else {
				require.NoError(t, err)
				require.Equal(t, 1, logged)
			}
		})
	}
}

func TestWaitForDoesNotTrustAnotherHistory(t *testing.T) {
	for source, cfg := range sources {
		t.Run(source, func(t *testing.T) {
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				cfg.Store = listener.MemoryStore()
				p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
				p.Backup.Write(t, "account-1", restore.Texts("new", 6)...)
				busy := stuckAt(t, p.Client, cfg, nil) // it cannot notice the restore
				stop := start(t, busy)
				time.Sleep(5 * time.Second)
				appendTo(t, p.Client, "account-1", "stuck")
				require.NoError(t, waitBriefly(t, busy, "account-1", 1))
				time.Sleep(5 * time.Second)
				p.Restore()
				require.ErrorIs(t, waitBriefly(t, busy, "account-1", 1), eventstore.ErrHistoryChanged)
				require.NoError(t, stop())

				other := stuckAt(t, p.Client, cfg, nil)
				require.ErrorIs(t, waitBriefly(t, other, "account-1", 1), eventstore.ErrHistoryChanged, "from the store")
				result := waiting(t, other, "account-1", 1)
				require.NoError(t, cfg.Store.Save(t.Context(), "l", eventstore.Start))
				stop = start(t, other)
				require.NoError(t, errors.Join(<-result, stop()), "the checkpoint was corrected")
			}, eventstoretest.Projections())
		})
	}
}

func TestAPatchAndAReplayNoticeARestore(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
		p.Backup.Write(t, "account-1", restore.Texts("new", 3)...)
		cfg := listener.Config{Stream: "account-1", OnFailure: listener.RetryThenSkip(1)}
		require.NoError(t, runFor(t, newOfKind(t, "plain", p.Original.Direct, cfg, panicking), time.Second))
		cfg.From = eventstore.At(1) // so that the records of the failures differ
		require.NoError(t, runFor(t, newOfKind(t, "plain", p.Backup.Direct, cfg, panicking), time.Second))
		p.Backup.Write(t, "account-1", "more")
		cfg.From = eventstore.At(3)
		require.NoError(t, runFor(t, newOfKind(t, "plain", p.Backup.Direct, cfg, panicking), time.Second))

		l := newOfKind(t, "plain", p.Client, cfg, succeed)
		_, err := l.ReplayFailed(t.Context())
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		patch := listener.PatchConfig{Name: "p", Until: eventstore.End}
		_, err = l.RunPatch(ctx, patch, func(context.Context, eventstore.ResolvedEvent) error { cancel(); return nil })
		require.ErrorIs(t, err, context.Canceled)

		p.Restore()
		_, err = l.RunPatch(t.Context(), patch, succeed)
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
		_, err = l.ReplayFailed(t.Context())
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
	})
}

func TestTheCheckCostsOneRequestForEachConnection(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		var checks atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadEvent {
				checks.Add(1)
			}
			return eventstoretest.Pass
		})
		write(t, c, 0, 2000)
		cfg := listener.Config{Stream: "s", Store: listener.MemoryStore()}
		require.NoError(t, cfg.Store.Save(t.Context(), "s", eventstore.After(5)))
		l := newOfKind(t, "plain", c, cfg, succeed)
		require.NoError(t, runFor(t, l, time.Minute))
		require.Zero(t, checks.Load(), "without an id")
		write(t, c, 2000, 2000)
		stop := start(t, l)
		require.NoError(t, l.WaitFor(t.Context(), "s", 3999))
		require.EqualValues(t, 1, checks.Load())
		srv.Cut()
		time.Sleep(time.Minute)
		require.NoError(t, stop())
		require.EqualValues(t, 2, checks.Load())
	})
}
