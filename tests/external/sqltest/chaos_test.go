package sqltest

import (
	"database/sql"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/tests/internal/followers"
)

// underFire tests listeners in several processes with the same name and database.
func underFire(open func(t *testing.T) database, with func(*sqlstore.Store) listener.TxStore[*sql.Tx]) *followers.Kind {
	return &followers.Kind{
		Name: "listeners with leases", Sources: []followers.Source{followers.AStream, followers.ACategory, followers.SomeTypes}, Processes: 3, RealTime: true,
		Prepare: func(r *followers.Run) followers.Follower {
			d := open(r.T)
			db := d.open(r.T)
			number, insert := "INTEGER PRIMARY KEY AUTOINCREMENT", `INSERT INTO effects (behind, leg) VALUES (?, ?)`
			if d.dialect == sqlstore.Postgres {
				number, insert = "BIGSERIAL PRIMARY KEY", `INSERT INTO effects (behind, leg) VALUES ($1, $2)`
			}
			_, err := db.ExecContext(r.T.Context(), `CREATE TABLE effects (n `+number+`, behind TEXT NOT NULL, leg TEXT NOT NULL)`)
			require.NoError(r.T, err)
			return followers.Transactional[*sql.Tx]{
				Store: with(d.store(r.T)),
				Apply: func(tx *sql.Tx, e followers.Effect) error {
					_, err := tx.ExecContext(r.T.Context(), insert, e.Behind, e.Leg)
					return err
				},
				Read: func(tx *sql.Tx) (all []followers.Effect, err error) {
					rows, err := tx.QueryContext(r.T.Context(), `SELECT behind, leg FROM effects ORDER BY n`)
					if err != nil {
						return nil, err
					}
					defer func() { err = errors.Join(err, rows.Close(), rows.Err()) }()
					for rows.Next() {
						var e followers.Effect
						if err := rows.Scan(&e.Behind, &e.Leg); err != nil {
							return nil, err
						}
						all = append(all, e)
					}
					return all, nil
				},
			}.Follower(followers.Rules{Leased: true})
		},
	}
}

func sound(s *sqlstore.Store) listener.TxStore[*sql.Tx] { return s }

// Each event is applied exactly once, in order and up to the checkpoint, at any time. The events of two owners are
// not mixed when the lease changes its owner. The test uses the real clock, because a database cannot use virtual
// time.
func TestSQLiteUnderFire(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	followers.Test(t, []*followers.Kind{underFire(someSQLite, sound)}, 1)
}

func TestPostgresUnderFire(t *testing.T) {
	t.Parallel()
	postgres(t) // skips the test if there is no PostgreSQL
	followers.Test(t, []*followers.Kind{underFire(postgres, sound)}, 1)
}

func someSQLite(t *testing.T) database {
	t.Helper()
	return sqlite(t, usual...)
}

// The same plans must find a store that saves the checkpoint in a separate transaction.
func TestRandomFaultsFindABrokenStore(t *testing.T) {
	testenv.FullLaneOnly(t)
	broken := func(s *sqlstore.Store) listener.TxStore[*sql.Tx] {
		return buggyStore[*sql.Tx]{TxStore: s, bug: savesApart}
	}
	followers.RequireCaught(t, underFire(someSQLite, broken), "effect")
}
