package sqltest

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

// The database fails over to a replica that lacks the last five rows. Running listeners write them again. All cases share
// one failover, because servers take long to start.
func TestRowsThatAFailoverLosesAreWrittenAgain(t *testing.T) {
	t.Parallel()
	type scenario struct {
		name      string
		isTx      bool
		ttl       time.Duration // with an hour, no renewal happens and the lease survives the failover
		saveEvery int           // with 10, the lost rows are after the last checkpoint, which the replica has too
		later     int           // events after the failover
		*fixture
	}
	primary := pg.Run(t)
	var all []scenario
	for _, s := range []scenario{
		{name: "NewTx", isTx: true, ttl: time.Hour, later: 5},
		{name: "NewTx, idle", isTx: true, ttl: 3 * leaseTTL},
		{name: "New", ttl: time.Hour, saveEvery: 1, later: 5},
		{name: "New, idle", ttl: 3 * leaseTTL, saveEvery: 1},
		{name: "New, unsaved rows", ttl: time.Hour, saveEvery: 10, later: 10},
	} {
		for _, kind := range bothStores {
			s.fixture = fixtureOn(t, kind, primary)
			cfg := strict()
			cfg.LeaseTTL, cfg.SaveEvery, cfg.SaveAfter = s.ttl, s.saveEvery, time.Hour
			s.write(10)
			if s.isTx {
				s.follow(s.open(""), cfg, apply)
			} else {
				s.followPlainly(s.open(""), cfg)
			}
			s.awaitCheckpoint()
			all = append(all, s)
		}
	}
	replica := replicaOf(t, primary)
	require.NoError(t, replica.Promote())
	for _, s := range all {
		s.write(5)
		s.await("the rows of "+s.name, s.hasAllRows)
		if s.saveEvery == 10 {
			require.Equal(t, eventstore.After(9), s.stored())
		} else {
			s.awaitCheckpoint()
		}
		s.failOver(replica, (*link).cut)
		if s.later > 0 {
			s.write(s.later)
		}
	}
	for _, s := range all {
		s.await("the lost rows of "+s.name, s.hasAllRows)
		s.stopLast() // before the replica stops, or its last save would wait
	}
}

func (f *fixture) hasAllRows() bool { return slices.Equal(f.effects(), f.good()) }

// withReadOnlyConnections calls do while new connections cannot write. They stay that way, like those to a former
// primary after its host name has moved on.
func (f *fixture) withReadOnlyConnections(do func()) {
	admin := f.session()
	admin(`ALTER ROLE CURRENT_USER SET default_transaction_read_only = on`)
	f.proxy.breakAll((*link).cut)
	do()
	admin(`ALTER ROLE CURRENT_USER RESET default_transaction_read_only`)
}

func TestListenersLeaveAServerThatCannotWrite(t *testing.T) {
	t.Parallel()
	test := func(f *fixture) {
		f.write(5)
		f.awaitCheckpoint()
		f.withReadOnlyConnections(func() {
			f.write(5)
			f.await("refused writes", func() bool { return f.proxy.count(readOnly) >= 3 })
		})
		f.requireExact()
	}
	for name, ttl := range map[string]time.Duration{"short lease": leaseTTL, "long lease": time.Hour} {
		each(t, name, onPostgres, func(_ *testing.T, f *fixture) {
			cfg := strict()
			cfg.LeaseTTL = ttl
			f.follow(f.open(""), cfg, apply)
			test(f)
		})
	}
}

func TestStoragesLeaveAServerThatCannotWrite(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, database) func(context.Context) error{
		"sqlstorage": func(t *testing.T, d database) func(context.Context) error {
			s, err := sqlstorage.New(t.Context(), d.open(t), d.dialect, "bank")
			require.NoError(t, err)
			return func(ctx context.Context) error {
				_, err := s.Append(ctx, "s", eventstore.Any, []eventstore.EventData{eventstore.JSONEvent(goodEvent, 1)})
				return err
			}
		},
		"sqlkeys": func(t *testing.T, d database) func(context.Context) error {
			keys, err := sqlkeys.New(t.Context(), d.open(t), d.dialect, "keys")
			require.NoError(t, err)
			return func(ctx context.Context) error {
				_, err := keys.Key(ctx, rand.Text())
				return err
			}
		},
	} {
		each(t, name, []storeKind{viaSQL}, func(t *testing.T, f *fixture) {
			d := f.direct
			d.source = f.source
			write := open(t, d)
			f.withReadOnlyConnections(func() {
				f.await("a refused write", func() bool { return write(t.Context()) != nil && f.proxy.count(readOnly) > 0 })
			})
			require.NoError(t, write(t.Context()))
		})
	}
}

// One process of the server is killed, as by the kernel when memory runs out. The server recovers without a restart, and
// lacks the commits that were not on disk yet. The lease is on disk, and so survives.
func TestRowsThatACrashLosesAreWrittenAgain(t *testing.T) {
	t.Parallel()
	server, err := pg.Start("synchronous_commit=off", "wal_writer_delay=10s", "bgwriter_lru_maxpages=0", "autovacuum=off")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, server.Stop()) })
	var all []*fixture
	for _, kind := range bothStores {
		f := fixtureOn(t, kind, server)
		cfg := strict()
		cfg.LeaseTTL, cfg.SaveEvery, cfg.SaveAfter = time.Hour, 10, time.Hour
		f.write(10)
		f.followPlainly(f.open(""), cfg)
		f.awaitCheckpoint()
		all = append(all, f)
	}
	admin := database{sqlstore.Postgres, "pgx", server.Source("postgres")}.open(t)
	require.NoError(t, errorOf(admin.ExecContext(t.Context(), `CHECKPOINT`)))
	for _, f := range all {
		f.write(5)
		f.await("the rows", f.hasAllRows)
	}

	var pid int
	require.NoError(t, admin.QueryRowContext(t.Context(), `SELECT pg_backend_pid()`).Scan(&pid))
	process, err := os.FindProcess(pid)
	require.NoError(t, err)
	require.NoError(t, errors.Join(process.Kill(), process.Release()))

	for _, f := range all {
		f.await("the crash", func() bool {
			_, open := f.connections()
			return open == 0
		})
	}
	for _, f := range all {
		f.await("the recovery", func() bool { return admin.PingContext(t.Context()) == nil })
		f.connect(f.on(server))
		f.exec(`DELETE FROM effects WHERE n >= 10`) // in case the server has written its log meanwhile
		f.write(5)
	}
	for _, f := range all {
		f.await("the lost rows", f.hasAllRows)
		f.stopLast() // before the server stops, or its last save would wait
	}
}
