package listener_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// In these tests, a read of $all at the checkpoint returns a later event in place of the last one that the listener has handled.

// removeBefore truncates account-1, and scavenges the server.
func removeBefore(t *testing.T, n restore.Node, number int64) {
	t.Helper()
	require.NoError(t, n.Direct.TruncateBefore(t.Context(), "account-1", number))
	_, err := n.Direct.Scavenge(t.Context())
	require.NoError(t, err)
	synctest.Wait()
}

// runnerOf returns a function that runs a new listener for a minute, always with the same store.
func runnerOf(t *testing.T, source string, got *texts) func(*eventstore.Client) error {
	t.Helper()
	cfg := sources[source]
	cfg.Store = listener.MemoryStore()
	return func(c *eventstore.Client) error {
		return runFor(t, newOfKind(t, "plain", c, cfg, got.handle), time.Minute)
	}
}

func TestTheLossOfOneEventIsNoticed(t *testing.T) {
	for _, source := range []string{"all", "filter"} {
		for newEvents, want := range []error{listener.ErrBeyondEnd, eventstore.ErrHistoryChanged, eventstore.ErrHistoryChanged} {
			t.Run(fmt.Sprint(source, "/", newEvents), func(t *testing.T) {
				restore.Run(t, func(t *testing.T, p *restore.Pair) {
					var got texts
					run := runnerOf(t, source, &got)
					p.Write(t, "account-1", "kept")
					p.Original.Write(t, "account-1", "lost")
					require.NoError(t, run(p.Original.Direct))
					p.Backup.BeginEpoch(t)
					p.Backup.Write(t, "account-1", restore.Texts("new", newEvents)...)

					require.ErrorIs(t, run(p.Backup.Direct), want)
					require.Equal(t, []string{"kept", "lost"}, got.take())
				})
			})
		}
	}
}

func TestAnEarlierScavengeDoesNotHideTheLossOfOneEvent(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		run := runnerOf(t, "all", new(texts))
		p.Write(t, "account-1", "removed", "kept")
		removeBefore(t, p.Original, 1)
		removeBefore(t, p.Backup, 1)
		p.Original.Write(t, "account-1", "lost")
		require.NoError(t, run(p.Original.Direct))
		p.Backup.BeginEpoch(t)
		p.Backup.Write(t, "account-1", "new")
		require.ErrorContains(t, run(p.Backup.Direct), "that part of the log was not scavenged")
	})
}

func TestTheLossOfACommitIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes [2]restore.Node
		var transactions [2]*eventstore.Transaction
		for i := range nodes {
			srv := eventstoretest.Run(t, eventstoretest.InMemory())
			nodes[i] = restore.Node{Server: srv, Direct: srv.Client(t)}
			var err error
			transactions[i], err = nodes[i].Direct.StartTransaction(t.Context(), "account-1", eventstore.Any)
			require.NoError(t, err)
			require.NoError(t, transactions[i].Write(t.Context(), []eventstore.EventData{{Type: "lost"}}))
		}
		original, backup := nodes[0], nodes[1]
		_, err := transactions[0].Commit(t.Context())
		require.NoError(t, err)
		run := runnerOf(t, "all", new(texts))
		require.NoError(t, run(original.Direct))

		_, err = backup.Direct.StartTransaction(t.Context(), "account-1", eventstore.Any) // as large as the attempt to commit
		require.NoError(t, err)
		backup.BeginEpoch(t)
		backup.Write(t, "account-1", "new")
		require.ErrorContains(t, run(backup.Direct), "that part of the log was not scavenged")
	})
}

func TestAScavengedEventIsNoLossWhenTheClockJumps(t *testing.T) {
	for _, jump := range []time.Duration{-time.Hour, time.Hour} {
		t.Run(jump.String(), func(t *testing.T) {
			var offset atomic.Int64
			restore.Run(t, func(t *testing.T, p *restore.Pair) {
				offset.Store(0)
				var got texts
				run := runnerOf(t, "all", &got)
				p.Original.Write(t, "other-1", "kept")
				offset.Store(int64(jump))
				p.Original.Write(t, "account-1", "removed")
				require.NoError(t, run(p.Client))
				p.Original.Write(t, "account-1", "next")
				removeBefore(t, p.Original, 1)

				require.NoError(t, run(p.Client))
				require.Equal(t, []string{"removed", "next"}, got.take())
			}, eventstoretest.Clock(func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }))
		})
	}
}

// The client moves from a node that has scavenged the event to one that has not, between the two reads of the check.
func TestAnEventThatOnlyOneNodeHasScavengedIsNoLoss(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		var got texts
		run := runnerOf(t, "all", &got)
		p.Write(t, "account-1", "removed")
		require.NoError(t, run(p.Client))
		handled, err := p.Client.ReadEvent(t.Context(), eventstore.AllStreams, eventstore.End)
		require.NoError(t, err)
		p.Write(t, "account-1", "next")
		removeBefore(t, p.Original, 1)

		var hasMoved atomic.Bool
		p.Original.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var read messages.AllRead
			isRead := f.Command == messages.ReadAllEventsForward && read.Decode(f.Body) == nil
			if isRead && read.Commit == handled.Position.Commit+1 {
				hasMoved.Store(true)
				go p.Restore()
				return eventstoretest.Drop
			}
			return eventstoretest.Fault{}
		})
		require.NoError(t, run(p.Client))
		require.True(t, hasMoved.Load())
		require.Equal(t, []string{"removed", "next"}, got.take())
	})
}

func TestAnEventThatANewerServerHidesIsNoLoss(t *testing.T) {
	for _, stream := range []string{"$epoch-information", "$persistentsubscription-$all::workers-checkpoint"} {
		synctest.Test(t, func(t *testing.T) {
			var got texts
			run, db := runnerOf(t, "all", &got), t.TempDir()
			for _, step := range []struct{ version, stream string }{{"5.0", stream}, {"23.10", "account-1"}} {
				dialect, err := server.ParseDialect(step.version)
				require.NoError(t, err)
				dialect.TLS = false
				network := memnet.New()
				srv, err := server.Start(server.Config{DB: db, Dialect: dialect, Listen: network.Listen})
				require.NoError(t, err)
				c, err := eventstore.Connect(t.Context(), srv.AdminURL(), eventstore.WithDialer(network.Dial))
				require.NoError(t, err)
				restore.Node{Direct: c}.Write(t, step.stream, "written")
				assert.NoError(t, run(c), step.version)
				require.NoError(t, c.Close())
				require.NoError(t, srv.Close())
			}
			require.Equal(t, []string{"written"}, got.take())
		})
	}
}

// The partitions are paused, so none of them checks its own checkpoint.
func TestPartitionsEndWhenTheirFanoutNoticesALoss(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		cfg := sources["filter"]
		cfg.Store, cfg.Partitions = listener.MemoryStore(), 2
		p.Write(t, "account-1", "kept")
		l := newOfKind(t, "plain", p.Client, cfg, succeed)
		stop := start(t, l)
		time.Sleep(time.Minute)
		_, err := l.Pause(t.Context())
		require.NoError(t, err)
		p.Original.Write(t, "account-1", "lost")
		p.Backup.BeginEpoch(t)
		p.Backup.Write(t, "account-1", "new")
		p.Restore()
		time.Sleep(time.Minute)
		require.ErrorIs(t, stop(), eventstore.ErrHistoryChanged)
	})
}
