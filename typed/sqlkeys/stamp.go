package sqlkeys

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/typed"
)

// A table that New creates gets a random stamp, which begins the ID of each of its keys. It is kept in the name of an
// empty index, because every role can read that, whatever its permissions and policies, and a dump keeps it.
const (
	stampSize   = 4
	stampPrefix = "sqlkeys_stamp_"
)

// createStamp returns the statement that gives a table a new stamp.
func createStamp(table string) string {
	random := typed.NewKey()
	return fmt.Sprintf(`CREATE INDEX %s%x ON "%s" (person) WHERE 1 = 0`, stampPrefix, random[:stampSize], table)
}

// readStamp returns the stamp of the table, or nil if it has none.
func (k *keys) readStamp(ctx context.Context) ([]byte, error) {
	indexes := `SELECT relname AS name FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE indrelid = to_regclass('"%s"')`
	if k.db.SQLite {
		indexes = `SELECT name FROM sqlite_master WHERE type = 'index' AND tbl_name = '%s' COLLATE NOCASE`
	}
	query := `SELECT coalesce(min(name), '') FROM (` + fmt.Sprintf(indexes, k.table) + `) i WHERE name LIKE '` + stampPrefix + `%'`

	var name string
	if _, err := k.queryRow(ctx, query, nil, &name); err != nil {
		return nil, err
	}
	stamp, _ := hex.DecodeString(strings.TrimPrefix(name, stampPrefix))
	if len(stamp) != stampSize {
		return nil, nil
	}
	return stamp, nil
}

// reportOrigin tells a lookup whether the table can have held a key that it no longer has.
func (k *keys) reportOrigin(ctx context.Context, lookup erasure.Lookup, id erasure.KeyID) (err error) {
	mayBeErased := bytes.HasPrefix(id[:], k.stamp)
	if !mayBeErased { // if keys were copied into the table, or made without a stamp, it may have been among them
		if mayBeErased, err = k.queryRow(ctx, k.unstamped, []any{k.stamp}, new(int)); err != nil {
			return err
		}
	}

	var missing error
	if !mayBeErased {
		missing = fmt.Errorf("%w: table %s never contained it: use the writer's table and database, "+
			"or, to count all such data as erased, drop the index %s%x and restart", typed.ErrKeyMissing, k.table, stampPrefix, k.stamp)
	}
	lookup.ReportMissing(missing)
	return nil
}
