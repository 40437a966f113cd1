// Package conformance runs the same tests against the embedded server and against real ones. By default it uses the
// embedded server. To use a real one, set GOEVENTSTORE_TEST_TCP to its connection string, such as
// tcp://admin:changeit@127.0.0.1:1113. docs/maintainers/real-servers.md describes the steps and the exceptions. Most
// tests use the client, and some send raw frames because the client cannot send what they need.
//
// Each test uses unique stream names, so the real server's database may contain other data. The tests expect the
// dialect of the version in GOEVENTSTORE_TEST_DIALECT. If that is not set, they ask the server at
// GOEVENTSTORE_TEST_HTTP for its version, and if neither is set, they expect 4.1.
//
// GOEVENTSTORE_TEST_CLUSTER names a real cluster, and GOEVENTSTORE_TEST_CLUSTER_CTL names a program that kills and
// starts its nodes. If GOEVENTSTORE_TEST_COMPAT is set, a run against a real server writes its results to
// testdata/compat, and docs/reference/servers.md presents them.
//
// TestReplay sends the requests from recordings of real servers to the embedded server and compares every field of the
// replies. The recordings are in testdata/captures, where manifest.tsv specifies how each one is replayed, which lines
// are skipped, and where the embedded server differs.
package conformance
