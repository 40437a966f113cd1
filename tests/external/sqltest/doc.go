// Package sqltest tests the stores for SQL with real databases: SQLite, which is linked into the test, and PostgreSQL,
// which the tests start. Without PostgreSQL its tests are skipped, or fail in CI. The tests of pgxstore alone are in that package.
//
// The driver of SQLite is modernc.org/sqlite, unless the build tag mattn or glebarez selects another. They cannot share a binary, because
// two of them register the same name.
package sqltest
