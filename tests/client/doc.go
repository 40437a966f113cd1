// Package client has the tests and benchmarks of the root package, eventstore, and of the packages transport, node and
// target in internal/client. They use the embedded server, or play a server frame by frame.
//
// # Files
//
// A test file is named after the source file that it tests: append_test.go tests append.go in the root package, and
// retry_test.go tests retry.go in transport. Source files that have the same name, such as errors.go, share a test
// file. A test that concerns several source files belongs to the one that has the rule which it checks.
//
// A file has one topic and at most 800 lines. A further topic of the same source file gets a suffix, as in
// failover_outage_test.go. There are three files for the whole package: alloc_test.go, which is not built with the race
// detector, bench_test.go and main_test.go.
//
// A helper is in the file of the tests that use it. Helpers that several files use are in these:
//
//	helpers_test.go           a single embedded server, events, dialers and hooks
//	helpers_scripted_test.go  a single server that the test plays frame by frame
//	helpers_cluster_test.go   embedded clusters, and gossip
//	helpers_nodes_test.go     a cluster in which the test sets the state of each node
package client
