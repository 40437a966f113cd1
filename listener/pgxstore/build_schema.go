package pgxstore

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/goeventstore/eventstore/internal/app/sqlerr"
	"github.com/goeventstore/eventstore/listener/internal/direct"
	tables "github.com/goeventstore/eventstore/listener/internal/table"
)

// This file creates the schema of a build, and keeps the DDL and the handlers inside it. The search path cannot do
// that, because it must have the schemas of the extensions too. So the database is asked afterwards which locks the
// transaction has taken, which also covers functions, triggers and qualified names.

const (
	checkpointTable = "_checkpoints" // has the checkpoints and leases of a build
	lastTable       = "_last"        // exists only while the DDL is checked
)

// foreignLocks selects the locks l of this transaction on the tables, views and sequences o outside the schema $1. It
// leaves out those of PostgreSQL itself, which have low OIDs, and temporary ones.
const foreignLocks = ` FROM pg_catalog.pg_locks l, pg_catalog.pg_identify_object('pg_catalog.pg_class'::regclass, l.relation, 0) o
	WHERE l.pid = pg_catalog.pg_backend_pid() AND l.relation >= 16384 AND o.type <> 'index' AND o.schema <> $1::text AND o.schema NOT LIKE 'pg\_%'`

// leftSchema says how the DDL of this transaction has reached beyond the schema $1, or returns "". $2 has the
// relations that were written before the DDL began.
//
// Something that was dropped has no name anymore, but it has an exclusive lock. It was the DDL's own if its OID lies
// between that of the schema and that of lastTable. OIDs wrap around. A session's first temporary table takes such a
// lock too, on a schema that an earlier session may have left.
const leftSchema = `SELECT coalesce(
	(SELECT 'changes the search path' WHERE current_schema() IS DISTINCT FROM $1::text),
	(SELECT 'creates the extension ' || extname || ' within another statement' FROM pg_extension WHERE extnamespace = own LIMIT 1),
	(SELECT 'creates the ' || o.type || ' ' || o.identity || ', which all builds would share: remove the schema from its name'
		FROM pg_depend d, pg_identify_object(d.classid, d.objid, 0) o, pg_identify_object(d.refclassid, d.refobjid, 0) parent
		WHERE d.xmin = pg_current_xact_id()::xid AND CASE d.refclassid
			WHEN 'pg_namespace'::regclass THEN parent.identity <> $1::text AND parent.identity NOT LIKE 'pg\_%'
			WHEN 'pg_class'::regclass THEN d.deptype = 'a' AND parent.schema <> $1::text AND parent.schema NOT LIKE 'pg\_%'
		END LIMIT 1),
	(SELECT 'changes the ' || o.type || ' ' || o.identity || ', which is not its own'` + foreignLocks + `
		AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'ShareRowExclusiveLock')
		AND NOT (l.mode = 'RowExclusiveLock' AND o.identity = ANY ($2::text[])) LIMIT 1),
	(SELECT 'drops or alters something that is not its own: remove DROP ... IF EXISTS, because a build starts empty'
		FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'AccessExclusiveLock' AND locktype IN ('relation', 'object')
		AND classid IS DISTINCT FROM 'pg_constraint'::regclass AND objid IS DISTINCT FROM pg_my_temp_schema()
		AND (coalesce(relation, objid)::bigint - own::bigint) & 4294967295 >
			(SELECT max((oid::bigint - own::bigint) & 4294967295) FROM pg_class WHERE relnamespace = own) LIMIT 1),
	'') FROM (SELECT $1::text::regnamespace::oid) schema(own)`

// createSchema runs the DDL in a new schema. After an error, the caller must roll back.
func (b *build) createSchema(ctx context.Context, tx pgx.Tx) error {
	checkpoints := tables.CreateStatement(b.schema + "." + checkpointTable)
	if _, err := tx.Exec(ctx, "CREATE SCHEMA "+b.schema+";"+b.setSearchPath()+";"+checkpoints); err != nil {
		return fmt.Errorf("create the schema of a build: %w", err)
	}

	// These are the catalog, and what the database's event triggers write for each new table.
	var written []string
	err := tx.QueryRow(ctx, `SELECT ARRAY(SELECT o.identity`+foreignLocks+` AND l.mode = 'RowExclusiveLock')`, unnamed, b.schema).Scan(&written)
	if err != nil {
		return fmt.Errorf("check the DDL: %w", err)
	}

	// Within DO, PostgreSQL refuses a COMMIT, after which the rest would go to another schema. The quotes cannot occur in
	// the DDL, because the name of the schema is random.
	outer, inner := "$do_"+b.schema+"$", "$"+b.schema+"$"
	script := "DO " + outer + "BEGIN EXECUTE " + inner + b.model.ddl.script + "\n" + inner + "; END" + outer
	last := b.schema + "." + lastTable
	if _, err := tx.Exec(ctx, script+"; CREATE TABLE "+last+" ()"); err != nil {
		return fmt.Errorf("run the DDL: %w", err)
	}

	var fault string
	if err := tx.QueryRow(ctx, leftSchema, unnamed, b.schema, written).Scan(&fault); err != nil {
		return fmt.Errorf("check the DDL: %w", err)
	}
	if fault != "" {
		return invalid("the DDL %s", fault)
	}

	_, err = tx.Exec(ctx, "DROP TABLE "+last)
	return err
}

// setSearchPath returns a statement that lasts for one transaction, so it cannot leak through a pool or a pooler.
func (b *build) setSearchPath() string {
	return "SET LOCAL search_path = " + b.schema + ", " + b.basePath
}

// describeSchema lists the tables and views of the schema $1 apart from $2, and then the relations outside it that a
// handler may read. These are the ones to which the schema refers, with their parts, and those of extensions.
const describeSchema = `WITH RECURSIVE used(classid, objid) AS (
	SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = $1::text::regnamespace
	UNION SELECT next.* FROM used, LATERAL (
		SELECT d.classid, d.objid FROM pg_depend d WHERE (d.refclassid, d.refobjid) = (used.classid, used.objid) AND d.deptype IN ('a', 'i')
		UNION ALL SELECT d.refclassid, d.refobjid FROM pg_depend d
			WHERE (d.classid, d.objid) = (used.classid, used.objid) AND d.refclassid = 'pg_class'::regclass) next)
SELECT ARRAY(SELECT relname::text FROM pg_class
		WHERE relnamespace = $1::text::regnamespace AND relkind IN ('r', 'p', 'v', 'm', 'f') AND relname <> $2),
	ARRAY(SELECT o.identity FROM (TABLE used UNION SELECT classid, objid FROM pg_depend WHERE deptype = 'e') readable,
		pg_identify_object(classid, objid, 0) o WHERE classid = 'pg_class'::regclass AND o.schema <> $1::text AND o.schema NOT LIKE 'pg\_%')::text`

// readSchema finds out what the DDL has made.
func (b *build) readSchema(ctx context.Context) error {
	var readable string
	err := b.pool.QueryRow(ctx, describeSchema, unnamed, b.schema, checkpointTable).Scan(&b.tables, &readable)
	b.checkTables = strings.NewReplacer("$1", literal(b.schema), "$2", literal(readable)).Replace(checkTables)
	return err
}

// foreignMark separates the parts of the error of checkTables: a verb, and then the names of the tables.
const foreignMark = "<outside the build>"

// checkTables fails if this transaction has used a relation outside the schema $1, unless it has only read one of $2. It
// travels with the commit, so the server must raise the error, which plain SQL can do only with an invalid cast. Its
// arguments are put into its text, because the queue would check the types of parameters in each transaction.
const checkTables = `SELECT concat('` + foreignMark + `', verb, '` + foreignMark + `', names)::int FROM (
	SELECT verb, string_agg(DISTINCT name || '` + foreignMark + `', '') FROM (
		SELECT CASE WHEN l.mode IN ('AccessShareLock', 'RowShareLock') THEN 'reads' ELSE 'writes' END, l.relation::regclass::text, o.identity
		` + foreignLocks + `) used(verb, name, identity)
	WHERE verb = 'writes' OR identity <> ALL ($2::text[]) GROUP BY verb ORDER BY verb DESC LIMIT 1) worst(verb, names)`

// checkTables makes the transaction fail if a handler of a model has used a table outside its build.
func (q *queue) checkTables() {
	if q.hasHandled {
		q.addOwn(q.tableCheck, nil)
	}
}

// explainForeignTable replaces the error of checkTables, and returns any other as it is.
func explainForeignTable(err error) error {
	const invalidText = "22P02"
	if sqlerr.State(err) != invalidText {
		return err
	}

	parts := strings.Split(sqlerr.FieldsOf(err).Message, foreignMark)
	if len(parts) < 4 {
		return err
	}
	return fmt.Errorf("a handler %s the tables %q, which are outside its build, so its rows would not follow from the events alone: "+
		"add them to the model's DDL, or a view of each if the handler only reads them", parts[1], parts[2:len(parts)-1])
}

// init lets package pgxstoretest make that check in a transaction that it never commits.
func init() {
	direct.CheckTables = func(tx any) error {
		q := tx.(*Tx).queue
		q.checkTables()
		return explainForeignTable(q.flush())
	}
}
