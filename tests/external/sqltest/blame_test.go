package sqltest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// requireOnlyBadGivenUp handles bad events at the start of a backlog, in it and at its end. They write their row before
// fail is called, so that a missing rollback shows.
func (f *fixture) requireOnlyBadGivenUp(settings, eventType string, fail handler) {
	f.t.Helper()
	f.append(eventType, goodEvent, goodEvent, goodEvent, eventType, goodEvent, goodEvent, eventType)
	f.follow(f.open(settings), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
		err := apply(ctx, tx, e)
		if err != nil || e.Event.Type == goodEvent {
			return err
		}
		return fail(ctx, tx, e)
	})
	f.requireExact()
}

// withTimeout runs a statement with a time limit of the handler's own.
func withTimeout(ctx context.Context, tx txn, statement string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
	defer cancel()
	return tx.exec(ctx, statement, args...)
}

// An event that fails alone, while the database works, is given up, whatever the error looks like.
func TestBadEventsAreGivenUp(t *testing.T) {
	t.Parallel()
	for _, eventType := range badInPostgres {
		kinds := onPostgres
		if slices.Contains(badEverywhere, eventType) {
			kinds = everywhere
		}
		each(t, eventType, kinds, func(_ *testing.T, f *fixture) { f.requireOnlyBadGivenUp("", eventType, misbehave) })
	}
	for _, mode := range []string{"cache_describe", "describe_exec", "exec", "simple_protocol"} {
		each(t, hasZeroByte+" in mode "+mode, []storeKind{viaSQL, viaPgx}, func(_ *testing.T, f *fixture) {
			f.requireOnlyBadGivenUp(" default_query_exec_mode="+mode, hasZeroByte, misbehave)
		})
	}
	for name, statement := range map[string]string{
		"uses an unsupported feature": `SELECT count(*) FROM effects FOR UPDATE`, // 0A000, like a stale plan
		"has a syntax error":          `SELEC 1`,
	} {
		each(t, name, onPostgres, func(_ *testing.T, f *fixture) {
			f.requireOnlyBadGivenUp("", name, func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error {
				return tx.write(ctx, statement)
			})
		})
	}
	each(t, "exceeds the handler's timeout", onPostgres, func(_ *testing.T, f *fixture) {
		f.requireOnlyBadGivenUp("", "slow", func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error {
			return withTimeout(ctx, tx, `SELECT pg_sleep(5)`)
		})
	})
}

// The state of the database makes every event fail for a while. The listener reports that, and gives up none of them.
func TestOutagesCostNoEvent(t *testing.T) {
	t.Parallel()
	const migration = `BEGIN; ALTER TABLE effects ADD COLUMN more TEXT`
	for name, c := range map[string]struct{ settings, begin, end, says string }{
		"statement_timeout":  {" statement_timeout=100", migration, `COMMIT`, statementTimeout},
		"lock_timeout":       {" lock_timeout=50", migration, `COMMIT`, lockTimeout},
		"locked rows":        {" statement_timeout=100", `BEGIN; INSERT INTO effects (seq, n) SELECT i, 0 FROM generate_series(2, 9999) i`, `ROLLBACK`, statementTimeout},
		"missing permission": {"", `REVOKE INSERT ON effects FROM CURRENT_USER`, `GRANT INSERT ON effects TO CURRENT_USER`, "permission denied"},
		"full disk":          {"", failInserts("disk_full"), `DROP FUNCTION fail CASCADE`, "53100"},
		"deadlock":           {"", failInserts("deadlock_detected"), `DROP FUNCTION fail CASCADE`, "40P01"},
	} {
		each(t, name, onPostgres, func(_ *testing.T, f *fixture) {
			l := f.follow(f.open(c.settings), strict(), apply)
			f.write(1)
			f.awaitCheckpoint()
			admin := f.session()
			admin(c.begin)
			f.write(5)
			f.await("failed attempts", func() bool { return f.proxy.count(c.says) >= 4 && l.Status().Problem != "" })
			admin(c.end)
			f.requireExact()
		})
	}
}

// failInserts returns statements that make each insert into effects fail with a condition of PostgreSQL.
func failInserts(condition string) string {
	return `CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE ` + condition + `; END $$;
		CREATE TRIGGER fail BEFORE INSERT ON effects EXECUTE FUNCTION fail()`
}

// The handler's own timeout looks the same for a slow event and for a locked table.
func TestAHandlersTimeoutDuringAMigrationCostsNoEvent(t *testing.T) {
	t.Parallel()
	for name, lock := range map[string]string{
		"ALTER TABLE":  `ALTER TABLE effects ADD COLUMN more TEXT`,
		"CREATE INDEX": `CREATE INDEX ON effects (n)`,
	} {
		each(t, name, onPostgres, func(_ *testing.T, f *fixture) {
			migration := f.session()
			migration(`BEGIN; ` + lock)
			var calls atomic.Int32
			const timeouts = 4
			f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				if calls.Add(1) > timeouts { // so that a busy machine causes no timeout after the migration
					return apply(ctx, tx, e)
				}
				return withTimeout(ctx, tx, addEffect, e.Event.Number)
			})
			f.write(10)
			f.await("timeouts", func() bool { return calls.Load() > timeouts })
			migration(`COMMIT`)
			f.requireExact()
		})
	}
}

// The handler's time runs out while an earlier statement waits for a migration, which ends just then.
func TestAHandlersTimeoutBetweenStatementsCostsNoEvent(t *testing.T) {
	t.Parallel()
	each(t, "ALTER TABLE", onPostgres, func(_ *testing.T, f *fixture) {
		migration := f.session()
		migration(`BEGIN; ALTER TABLE effects ADD COLUMN more TEXT`)
		var calls atomic.Int32
		expired := make(chan struct{})
		f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			limited := ctx
			if calls.Add(1) == 1 {
				var cancel context.CancelFunc
				limited, cancel = context.WithTimeout(ctx, 100*time.Millisecond)
				defer cancel()
				context.AfterFunc(limited, func() { close(expired) })
			}
			if err := apply(ctx, tx, e); err != nil {
				return err
			}
			return tx.exec(limited, `SELECT 1`)
		})
		f.write(1)
		<-expired
		migration(`COMMIT`)
		f.requireExact()
	})
}

// A statement timeout can also be the fault of the event. In doubt the listener waits, and says so.
func TestAStatementTimeoutStallsTheListener(t *testing.T) {
	t.Parallel()
	each(t, "slow event", onPostgres, func(_ *testing.T, f *fixture) {
		var isFixed atomic.Bool
		f.write(3)
		l := f.follow(f.open(" statement_timeout=100"), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 1 && !isFixed.Load() {
				return tx.write(ctx, `SELECT pg_sleep(5)`)
			}
			return apply(ctx, tx, e)
		})
		f.await("failed attempts", func() bool { return f.proxy.count(statementTimeout) >= 4 && l.Status().Problem != "" })
		isFixed.Store(true)
		f.requireExact()
	})
}

// After a migration, each connection that has prepared the statement fails once with 0A000.
func TestStalePlansCostNoEvent(t *testing.T) {
	t.Parallel()
	each(t, "new column", allDrivers, func(t *testing.T, f *fixture) {
		cfg := strict()
		cfg.LeaseTTL = time.Hour // so that renewals do not change which connection is used
		f.follow(f.open(""), cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			return tx.write(ctx, addEffect+` RETURNING *`, e.Event.Number)
		})
		for _, column := range []string{"a", "b", "c"} {
			f.write(1)
			f.awaitCheckpoint()
			f.exec(`ALTER TABLE effects ADD COLUMN ` + column + ` TEXT`)
		}
		f.write(3)
		f.requireExact()
		if f.kind != viaQueue { // it prepares its statements in each transaction
			require.Positive(t, f.proxy.count("0A000"))
		}
	})
}

// A driver remembers the types of a statement's parameters, which a migration can change.
func TestANewColumnTypeCostsNoEvent(t *testing.T) {
	t.Parallel()
	each(t, "jsonb, then an enum", onPostgres, func(_ *testing.T, f *fixture) {
		f.exec(`ALTER TABLE effects ADD COLUMN more TEXT`)
		f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			return tx.write(ctx, `INSERT INTO effects (n, more) VALUES ($1, $2)`, e.Event.Number, "1")
		})
		for _, migration := range []string{
			`ALTER TABLE effects ALTER more TYPE jsonb USING NULL`,
			`CREATE TYPE old AS ENUM ('1', '2'); ALTER TABLE effects ALTER more TYPE old USING NULL`,
			`CREATE TYPE new AS ENUM ('1'); ALTER TABLE effects ALTER more TYPE new USING NULL; DROP TYPE old`,
		} {
			f.write(2)
			f.requireExact()
			f.exec(migration)
		}
		f.write(2)
		f.requireExact()
	})
}

// pgx refuses the value before it sends anything, because it remembers the old type.
func TestAWiderColumnCostsNoEvent(t *testing.T) {
	t.Parallel()
	each(t, "int to bigint", allDrivers, func(_ *testing.T, f *fixture) {
		f.exec(`ALTER TABLE effects ADD COLUMN more INT`)
		f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			return tx.write(ctx, `INSERT INTO effects (n, more) VALUES ($1, $2)`, e.Event.Number, e.Event.Number<<30)
		})
		f.write(2)
		f.requireExact()
		f.exec(`ALTER TABLE effects ALTER more TYPE BIGINT`)
		f.write(1) // alone, so that its first failure would count
		f.requireExact()
	})
}

// Each event fits into the lock table, but the backlog does not. The test has its own server, because the table is shared.
func TestABatchThatExhaustsTheLockTableShrinks(t *testing.T) {
	t.Parallel()
	server := pg.Run(t)
	for _, kind := range onPostgres {
		t.Run(string(kind), func(t *testing.T) {
			f := fixtureOn(t, kind, server)
			f.write(20)
			cfg := strict()
			cfg.SaveEvery, cfg.LeaseTTL = 20, time.Hour
			f.follow(f.open(""), cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				if err := tx.write(ctx, `SELECT count(pg_advisory_xact_lock($1, i)) FROM generate_series(1, 5000) i`, e.Event.Number); err != nil {
					return err
				}
				return apply(ctx, tx, e)
			})
			f.requireExact()
			require.Positive(t, f.proxy.count("53200"))
		})
	}
}

// The handler takes its time without a statement. One event stays below the idle limit, and the backlog exceeds it.
func TestABatchThatExceedsTheIdleLimitShrinks(t *testing.T) {
	t.Parallel()
	const events = 20
	for _, saveEvery := range testenv.ByLane([]int{events}, []int{events, 0}) {
		each(t, "slow handler", onPostgres, func(t *testing.T, f *fixture) {
			f.write(events)
			cfg := shortLease()
			cfg.SaveEvery = saveEvery
			f.follow(f.open(""), cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				time.Sleep(leaseTTL * 3 / 2 / events)
				if e.Event.Number < events-1 {
					return nil
				}
				return apply(ctx, tx, e)
			})
			f.awaitCheckpoint()
			require.Equal(t, []int64{events - 1}, f.effects())
			givenUp, _ := f.givenUp()
			require.Empty(t, givenUp)
		})
	}
}

// The policy that ends Run names the event that has failed, although others share its transaction.
func TestAFailureNamesItsEvent(t *testing.T) {
	t.Parallel()
	each(t, "constraint", everywhere, func(t *testing.T, f *fixture) {
		f.write(300)
		cfg := strict()
		cfg.OnFailure = listener.RetryThenStop(2)
		err := f.runToEnd(cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 137 {
				return tx.write(ctx, addEffect, -1)
			}
			return apply(ctx, tx, e)
		})
		var failure *listener.HandlerError
		require.ErrorAs(t, err, &failure)
		require.EqualValues(t, 137, failure.Number)
		require.Equal(t, 2, failure.Attempts)
		require.ErrorContains(t, failure.Err, "constraint")
		require.Equal(t, f.good()[:137], f.effects())
		require.Equal(t, eventstore.After(136), f.stored())
	})
}

// refuseEventOne makes a security policy refuse the row of event 1.
const refuseEventOne = `ALTER TABLE effects ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
	CREATE POLICY own ON effects USING (true) WITH CHECK (n <> 1)`

func holdEach() listener.Config {
	cfg := strict()
	cfg.OnFailure = listener.RetryThenHold(1)
	cfg.Key = func(e eventstore.ResolvedEvent) string { return fmt.Sprint(e.Event.Number) }
	return cfg
}

func TestARowThatAPolicyRefusesHoldsOnlyItsKey(t *testing.T) {
	t.Parallel()
	each(t, "RetryThenHold", onPostgres, func(t *testing.T, f *fixture) {
		f.exec(refuseEventOne)
		f.write(3)
		l := f.follow(f.open(""), holdEach(), apply)
		f.await("the other keys", func() bool { return slices.Equal(f.effects(), []int64{0, 2}) })
		require.Contains(t, l.Status().Held.String(), "row-level security")
	})
}

// A wrong policy refuses every row, so skipping would lose them all. A missing grant has the same code, and no event
// causes it.
func TestADenialThatMayHitEveryEventIsAnOutage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		cfg        listener.Config
		begin, end string
	}{
		"a policy under RetryThenSkip": {strict(), refuseEventOne, `ALTER TABLE effects DISABLE ROW LEVEL SECURITY`},
		"a grant under RetryThenHold":  {holdEach(), `REVOKE INSERT ON effects FROM CURRENT_USER`, `GRANT INSERT ON effects TO CURRENT_USER`},
	} {
		each(t, name, onPostgres, func(t *testing.T, f *fixture) {
			f.exec(c.begin)
			f.write(3)
			l := f.follow(f.open(""), c.cfg, apply)
			f.await("failed attempts", func() bool { return f.proxy.count("42501") >= 4 && l.Status().Problem != "" })
			require.Nil(t, l.Status().Held)
			f.exec(c.end)
			f.requireExact()
		})
	}
}

// failingRows returns a handler that passes err to CopyFrom as the error of its rows.
func failingRows(err error) handler {
	return func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error {
		rows := pgx.CopyFromFunc(func() ([]any, error) { return nil, err })
		return errorOf(tx.(pgxTxn).tx.CopyFrom(ctx, pgx.Identifier{"effects"}, []string{"n"}, rows))
	}
}

// These errors have the code or the words of an outage.
func TestBadEventsThatLookLikeAnOutageAreGivenUp(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]handler{
		"a value that COPY cannot encode": func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error {
			return tx.insert(ctx, "effects", []string{"n"}, [][]any{{true}})
		},
		"rows of COPY that fail": failingRows(errors.New("no such customer")),
		"a value that the server quotes": func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error {
			return tx.write(ctx, `SELECT $1::text::int`, "disk is full")
		},
		"a value that pgx quotes": func(ctx context.Context, tx txn, _ eventstore.ResolvedEvent) error {
			return tx.write(ctx, addEffect, []string{"database is locked"})
		},
	} {
		each(t, name, []storeKind{viaQueue}, func(_ *testing.T, f *fixture) { f.requireOnlyBadGivenUp("", "bad", fail) })
	}
}

func TestAnOutageInTheRowsOfACopyStaysOne(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	f.write(1)
	var calls atomic.Int32
	f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
		if calls.Add(1) <= 3 {
			return failingRows(listener.ErrStoreUnavailable)(ctx, tx, e)
		}
		return apply(ctx, tx, e)
	})
	f.requireExact()
}
