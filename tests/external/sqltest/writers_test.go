package sqltest

import (
	"context"
	"database/sql"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed"
)

// deposited has an amount that no other event has.
type deposited struct{ Cents int64 }

// ledger has the amounts of all events in their order.
type ledger struct{ Entries []int64 }

// update is a View.Update as its caller has seen it.
type update struct {
	cents   []int64
	after   eventsrc.State[ledger]
	err     error
	stopped bool // its context has ended
}

// eventWriter is one of several processes that change the same account.
type eventWriter struct {
	account *eventsrc.View[deposited, ledger]
	next    int64 // makes the amounts unique
	updates []update
}

func newEventWriter(t *testing.T, db *sql.DB, d database, number int) *eventWriter {
	t.Helper()
	storage, err := sqlstorage.New(t.Context(), db, d.dialect, "bank")
	require.NoError(t, err)
	stream := eventsrc.NewStream(storage, "account", typed.NewRegistry[deposited](typed.JSON[deposited]("deposited")))
	return &eventWriter{next: int64(number) * 1_000_000, account: eventsrc.NewView(stream, eventsrc.ViewConfig[deposited, ledger]{
		Evolve: func(l ledger, e typed.Event[deposited]) ledger {
			return ledger{append(slices.Clip(l.Entries), e.Value.Cents)}
		},
		Snapshots: storage, SnapshotEvery: 10, Logger: slog.New(slog.DiscardHandler),
	})}
}

// update stores up to three events.
func (w *eventWriter) update(ctx context.Context, rnd *rand.Rand) error {
	var u update
	events := make([]deposited, 1+rnd.IntN(3))
	for i := range events {
		w.next++
		events[i] = deposited{w.next}
		u.cents = append(u.cents, w.next)
	}
	u.after, u.err = w.account.Update(ctx, "7", func(ledger) ([]deposited, error) { return events, nil })
	u.stopped = ctx.Err() != nil
	w.updates = append(w.updates, u)
	return u.err
}

// checkWriters compares what the writers have seen with the stored events. It returns the number of updates by their result.
func checkWriters(t *testing.T, d database, writers []*eventWriter) map[string]int {
	t.Helper()
	now, err := newEventWriter(t, d.open(t), d, 0).account.Get(t.Context(), "7")
	require.NoError(t, err)
	stored, counts := now.Value.Entries, make(map[string]int)
	total := 0
	for _, w := range writers {
		for _, u := range w.updates {
			at := slices.Index(stored, u.cents[0])
			switch {
			case u.err == nil:
				counts["stored"]++
				require.NotEqual(t, -1, at, "%v was lost", u.cents)
				require.Equal(t, int64(at+len(u.cents)-1), u.after.Sequence)
				require.Equal(t, stored[:at+len(u.cents)], u.after.Value.Entries, "the state after %v", u.cents)
			case eventstore.MaybeApplied(u.err):
				counts["unknown"]++
				require.True(t, u.stopped, "%v", u.err)
			default:
				counts["not stored"]++
				require.Equal(t, -1, at, "%v was stored, but the error was %v", u.cents, u.err)
			}
			if at >= 0 {
				total += len(u.cents)
				require.LessOrEqual(t, at+len(u.cents), len(stored), "%v was stored in part", u.cents)
				require.Equal(t, u.cents, stored[at:at+len(u.cents)], "stored together")
			}
		}
	}
	require.Len(t, stored, total, "an event was stored twice")
	return counts
}

// updateAtOnce lets all writers store events at the same time. Some of their contexts end soon.
func updateAtOnce(t *testing.T, writers []*eventWriter, seed uint64) {
	t.Helper()
	var group sync.WaitGroup
	for i, w := range writers {
		group.Go(func() {
			rnd := rand.New(rand.NewPCG(seed, uint64(i)+1))
			for range testenv.ByLane(40, 100) {
				ctx, cancel := context.WithCancel(t.Context())
				if rnd.IntN(8) == 0 {
					ctx, cancel = context.WithTimeout(t.Context(), time.Duration(rnd.IntN(10_000))*time.Microsecond)
				}
				_ = w.update(ctx, rnd)
				cancel()
			}
		})
	}
	group.Wait()
}

// Several writers change one stream in SQLite. It has no faults of connections, but all writers wait for each other.
func TestEventsOfSeveralWritersInSQLite(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"wal", "delete"} {
		t.Run(mode, func(t *testing.T) {
			d := sqlite(t, "busy_timeout(0)", "journal_mode("+mode+")", "synchronous(off)")
			writers := make([]*eventWriter, 4)
			for i := range writers {
				writers[i] = newEventWriter(t, d.open(t), d, i+1)
			}
			updateAtOnce(t, writers, kills.Make(t, 0).Seed)
			for _, w := range writers {
				for _, u := range w.updates {
					require.True(t, u.err == nil || u.stopped, "%v", u.err)
				}
			}
			t.Log(checkWriters(t, d, writers))
		})
	}
}

// cutting is a connection that breaks at random writes, before the server gets them or before it can reply.
type cutting struct {
	net.Conn
	cut func(commit bool) (before, after bool)
}

func (c cutting) Write(b []byte) (int, error) {
	before, after := c.cut(isCommit(b))
	if before {
		_ = c.Close()
		return 0, net.ErrClosed
	}
	n, err := c.Conn.Write(b)
	if after {
		_ = c.Close()
	}
	return n, err
}

// lossy opens connections to PostgreSQL that break at random while it is armed.
type lossy struct {
	cfg *pgx.ConnConfig

	mu          sync.Mutex
	armed       bool
	lostReplies int // to a COMMIT
}

func newLossy(t *testing.T, d database, seed uint64) *lossy {
	t.Helper()
	cfg, err := pgx.ParseConfig(d.source)
	require.NoError(t, err)
	l, faults, dial := &lossy{cfg: cfg}, rand.New(rand.NewPCG(seed, 0)), cfg.DialFunc
	cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		return cutting{c, func(commit bool) (before, after bool) {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.armed && commit && faults.IntN(10) == 0 {
				l.lostReplies++
				return false, true
			}
			n := faults.IntN(100)
			return l.armed && n == 0, l.armed && n == 1
		}}, err
	}
	return l
}

func (l *lossy) open(t *testing.T) *sql.DB {
	t.Helper()
	db := stdlib.OpenDB(*l.cfg)
	t.Cleanup(func() {
		l.arm(false) // Close fails if its last message cuts the connection
		require.NoError(t, db.Close())
	})
	return db
}

func (l *lossy) arm(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.armed = on
}

// Several writers change one stream while their connections break. No event is lost or stored twice, and each writer sees the
// right state. After a lost reply to a COMMIT, the storage finds out whether the events are stored.
func TestEventsWithLostConnections(t *testing.T) {
	t.Parallel()
	d, seed := postgres(t), kills.Make(t, 0).Seed
	network, writers := newLossy(t, d, seed), make([]*eventWriter, 4)
	for i := range writers {
		writers[i] = newEventWriter(t, network.open(t), d, i+1)
	}
	network.arm(true)
	updateAtOnce(t, writers, seed)
	t.Log(checkWriters(t, d, writers), network.lostReplies, "lost replies")
	require.Positive(t, network.lostReplies)
}

// PostgreSQL is stopped and started again, or crashes, while several writers change one stream. No event is lost or stored
// twice, and each writer sees the right state. The environment variable KILLS is the number of restarts.
func TestEventsWithRestartsOfPostgres(t *testing.T) {
	t.Parallel()
	c := pg.Run(t)
	d, plan := database{sqlstore.Postgres, "pgx", c.Source("postgres")}, kills.Make(t, testenv.ByLane(2, 6))
	writers, stored, stop := make([]*eventWriter, 4), make(chan struct{}), make(chan struct{})
	var group sync.WaitGroup
	for i := range writers {
		w := newEventWriter(t, d.open(t), d, i+1)
		writers[i] = w
		group.Go(func() {
			rnd := rand.New(rand.NewPCG(plan.Seed, uint64(i)+1))
			for {
				report, again := stored, (<-chan time.Time)(nil)
				if w.update(t.Context(), rnd) != nil {
					report, again = nil, time.After(5*time.Millisecond) // as a user who tries again
				}
				select {
				case report <- struct{}{}:
				case <-again:
				case <-stop:
					return
				}
			}
		})
	}
	for restart := range plan.Kills {
		for range 20 + plan.Random.IntN(50) {
			<-stored
		}
		running := make(chan struct{})
		group.Go(func() { // the writers go on meanwhile
			for {
				select {
				case <-stored:
				case <-running:
					return
				}
			}
		})
		err := c.Restart(restart%2 == 1)
		close(running)
		require.NoError(t, err)
	}
	for range 50 {
		<-stored
	}
	close(stop)
	group.Wait()
	t.Log(checkWriters(t, d, writers))
}
