package table

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// statements are the SQL statements for one table.
type statements struct {
	create, probe string // create the table, and check its columns
	clock         string // reads the time of the database
	load          string // reads a checkpoint and its ID
	readRow       string // reads a row without a lock
	insert        string // adds a row if it does not exist, and sets the transaction's idle timeout
	lock          string // reads and locks a row, and sets the transaction's idle timeout

	// Only for PostgreSQL:
	server string // query for a value that changes when the server crashes, restarts or fails over
	// startTime queries only the server's start time, for roles that lack permission for full crash detection. It
	// reveals a restart or a failover, but not PostgreSQL's recovery from the crash of one of its processes.
	startTime   string
	mayIdentify string // asks whether our role has permission to run the query that detects crashes
	mayDelete   string // asks whether our database role may delete rows
	// isLocked tests whether a row is locked, by trying to lock it. That may leave us holding the lock, so it also sets
	// an idle timeout, which frees the lock if we hang.
	isLocked         string
	terminateStalled string // ends a stalled session that has locked a row, and reports whether it did

	// These statements run only after the transaction has locked the row:
	save, saveWithID string // save a checkpoint, without or with its event ID, and renew the lease if it is ours
	forget, clean    string // forget clears a checkpoint; clean deletes its row if that was never leased
	acquire, renew   string
	release          string
	setOwner         string
}

// endedByHandler is the error text for a handler that has committed or rolled back our transaction. It must also be
// recognizable inside a PostgreSQL error, because our save statement reports that mistake by quoting this text.
const endedByHandler = "the handler commits or rolls back the transaction"

var (
	postgresWords = []string{
		"{now}", `(extract(epoch FROM clock_timestamp()) * 1000)::bigint`,
		"{transaction}", `txid_current()`,
		"{idle limit}", `set_config('idle_in_transaction_session_timeout', ?, true)`,
		"{lock}", ` FOR UPDATE`,
	}
	sqliteWords = []string{
		"{now}", `CAST((julianday('now') - 2440587.5) * 86400000.0 AS INTEGER)`,
		"{transaction}", `0`,
		"{idle limit}", `?`,
		"{lock}", ``,
	}
)

func newStatements(quoted string, isSQLite bool) statements {
	words := postgresWords
	if isSQLite {
		words = sqliteWords
	}
	replacer := strings.NewReplacer(words...)
	in := func(text string) string {
		text = replacer.Replace(text)
		for n := 1; !isSQLite && strings.Contains(text, "?"); n++ {
			text = strings.Replace(text, "?", "$"+strconv.Itoa(n), 1)
		}
		// Insert the table name last, so that a "?" in its schema name is not mistaken for a placeholder.
		return strings.ReplaceAll(text, "{table}", quoted)
	}

	const (
		columns = `SELECT checkpoint, owner, token, expires, {now}`
		named   = ` FROM {table} WHERE name = ?`
		// insert fails on purpose if the transaction ID has changed, which means that the handler has committed or
		// rolled back our transaction. Plain SQL cannot raise an error, so we provoke one by casting text to BIGINT.
		insert = `INSERT INTO {table} AS stored (name, checkpoint, expires)
			VALUES (?, ?, CAST(CASE WHEN {transaction} = ? THEN '0' ELSE '` + endedByHandler + `' END AS BIGINT))`
		orUpdate = ` ON CONFLICT (name) DO UPDATE SET checkpoint = excluded.checkpoint,
			expires = CASE WHEN stored.token = ? THEN {now} + ? ELSE stored.expires END`
	)

	return statements{
		create: in(`CREATE TABLE IF NOT EXISTS {table} (
	name       TEXT NOT NULL PRIMARY KEY,
	checkpoint TEXT,
	owner      TEXT NOT NULL DEFAULT '',
	token      BIGINT NOT NULL DEFAULT 0,
	expires    BIGINT NOT NULL DEFAULT 0
)`),
		probe:   in(`SELECT name, checkpoint, owner, token, expires FROM {table} WHERE 1 = 0`),
		clock:   in(`SELECT {now}`),
		load:    in(`SELECT checkpoint, (SELECT checkpoint` + named + `)` + named),
		readRow: in(columns + named),
		insert:  in(`INSERT INTO {table} (name) SELECT CAST(? AS TEXT) WHERE {idle limit} IS NOT NULL ON CONFLICT (name) DO NOTHING`),
		lock:    in(columns + `, {transaction}, {idle limit}` + named + `{lock}`),
		// A restart or failover changes the start time. A backend crash does not, so we also read when the statistics
		// were last reset, which happens during crash recovery.
		server: in(`SELECT concat(extract(epoch FROM pg_postmaster_start_time()), ' ',
			extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()))`),
		startTime:   in(`SELECT extract(epoch FROM pg_postmaster_start_time())::text`),
		mayIdentify: in(`SELECT has_function_privilege(to_regproc('pg_stat_get_bgwriter_stat_reset_time')::oid, 'EXECUTE') IS TRUE`),
		mayDelete:   in(`SELECT has_table_privilege(?::text, 'DELETE')`),
		isLocked: in(`SELECT NOT EXISTS (SELECT 1` + named + ` FOR UPDATE SKIP LOCKED)` +
			` AND EXISTS (SELECT 1` + named + `), {idle limit}`),
		terminateStalled: in(`SELECT count(*) FILTER (WHERE CASE
			WHEN state = 'active' AND wait_event_type = 'Client' AND state_change < clock_timestamp() - ?::bigint * interval '1 ms'
			THEN pg_terminate_backend(pid) ELSE false END) > 0
			FROM pg_stat_activity WHERE backend_xid = (SELECT xmax` + named + `)`),
		save:       in(insert + orUpdate),
		saveWithID: in(insert + `, (?, ?, 0)` + orUpdate),
		forget:     in(`UPDATE {table} SET checkpoint = NULL WHERE name = ? AND checkpoint IS NOT NULL`),
		// clean spares rows that were ever leased, because their fencing token must not be lost.
		clean:    in(`DELETE` + named + ` AND token = 0`),
		acquire:  in(`UPDATE {table} SET owner = ?, token = ?, expires = {now} + ? WHERE name = ?`),
		renew:    in(`UPDATE {table} SET expires = {now} + ? WHERE name = ?`),
		setOwner: in(`UPDATE {table} SET owner = ? WHERE name = ?`),
		release:  in(`UPDATE {table} SET owner = '', expires = 0 WHERE name = ?`),
	}
}

// tableName matches the table names that are safe to quote. It limits their length because PostgreSQL truncates longer
// names, so that two of them could mean the same table.
var tableName = lazy.Regexp(`^[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?$`)

// quote validates a table name, which may have a schema, and quotes it for SQL.
func quote(table string) (string, error) {
	if !tableName().MatchString(table) {
		return "", fmt.Errorf("%w: table %q: the name must consist of 1 to 63 letters, digits and underscores, "+
			"optionally qualified with a schema, and neither part may begin with a digit",
			eventstore.ErrArgument, table)
	}
	return `"` + strings.ReplaceAll(table, ".", `"."`) + `"`, nil
}
