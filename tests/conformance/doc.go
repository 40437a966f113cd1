// Package conformance tests the embedded server and a real one with the same tests. The tests run against the
// embedded server. If the variable GOEVENTSTORE_TEST_TCP is set, they use the server that it names instead, such as
// tcp://admin:changeit@127.0.0.1:1113. docs/maintainers/real-servers.md has the steps and the exceptions. Most tests use
// the client. Some send frames themselves, because the client cannot send what they need.
//
// The database of the real server may contain other data. Each test uses new names for its streams. The tests expect
// the dialect of the version in GOEVENTSTORE_TEST_DIALECT. Without it they ask the server in GOEVENTSTORE_TEST_HTTP for
// its version, and without both they expect 4.1.
//
// GOEVENTSTORE_TEST_CLUSTER names a real cluster, and GOEVENTSTORE_TEST_CLUSTER_CTL a program that kills and starts its
// nodes. If GOEVENTSTORE_TEST_COMPAT is set, a run against a real server writes its results to testdata/compat. The
// manual shows these results in docs/reference/server-versions.md.
//
// TestReplay sends the requests from recordings of real servers to the embedded server, and compares all fields of
// the replies. The recordings are in testdata/captures. The file manifest.tsv there says how each recording is
// played, which lines are left out, and where the embedded server differs.
package conformance
