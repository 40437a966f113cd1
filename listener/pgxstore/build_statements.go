package pgxstore

import "strings"

// withSchemas makes SQL unique to the schemas that it sees, unless there are none. pgx and PgBouncer cache prepared
// statements by their text, so one build would otherwise get the column types of another.
func withSchemas(sql, schemas string) string {
	if schemas == "" {
		return sql
	}
	return sql + "\n/* " + schemas + " */"
}

// tagged is withSchemas for a handler's SQL. It leaves text without a space as it is, because that is the name of a
// prepared statement.
func tagged(sql, schema string) string {
	if !strings.ContainsAny(sql, " \t\n") {
		return sql
	}
	return withSchemas(sql, schema)
}

// literal returns a text as a constant of SQL, whatever standard_conforming_strings says.
func literal(text string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(text) + "'"
}
