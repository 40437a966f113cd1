// Package testenv has the environment variables that configure tests.
//
// Their names begin with GOEVENTSTORE, because an EventStore server does not start when it finds a variable that begins
// with EVENTSTORE_ and that it does not know.
package testenv

import "os"

// Variable is the name of an environment variable.
type Variable string

// The variables.
const (
	// TCP has the target of a real server, such as tcp://admin:changeit@127.0.0.1:1113. With kurrentdb://
	// the clients use gRPC.
	TCP Variable = "GOEVENTSTORE_TEST_TCP"
	// GRPC has a version, 23.10, 26.0 or 26.1. Embedded servers get that dialect, and their clients use gRPC.
	GRPC Variable = "GOEVENTSTORE_TEST_GRPC"
	// HTTP has the HTTP address of the same server, such as http://127.0.0.1:2113.
	HTTP Variable = "GOEVENTSTORE_TEST_HTTP"
	// Disk makes embedded servers store their events on disk.
	Disk Variable = "GOEVENTSTORE_TEST_DISK"
	// Dialect has the version that the conformance tests expect of the server, such as 20.10.
	Dialect Variable = "GOEVENTSTORE_TEST_DIALECT"
	// Compat makes a run against a real server write its results to testdata/compat.
	Compat Variable = "GOEVENTSTORE_TEST_COMPAT"
	// Cluster has the HTTP addresses of all nodes of a real cluster, as host:port,host:port and as its gossip reports
	// them. The first one is node 1.
	Cluster Variable = "GOEVENTSTORE_TEST_CLUSTER"
	// ClusterControl has the name of a program. Called with "kill 1", it must end node 1 like a crash, and with "start
	// 1" start it again.
	ClusterControl Variable = "GOEVENTSTORE_TEST_CLUSTER_CTL"
	// Full selects the full lane: long tests run too, and other tests use more events, seeds and faults.
	Full Variable = "GOEVENTSTORE_TEST_FULL"
	// Postgres is 1 if the tests that start PostgreSQL must fail without it, and 0 to skip them. Otherwise they run if it is installed.
	Postgres Variable = "GOEVENTSTORE_TEST_POSTGRES"
	// Proxies makes the test that starts nginx and HAProxy run. Otherwise it is skipped.
	Proxies Variable = "GOEVENTSTORE_TEST_PROXIES"
	// Node makes the tests that need the program node fail if it is missing. Otherwise they are skipped.
	Node Variable = "GOEVENTSTORE_TEST_NODE"
)

// Get returns the value of the variable.
func (v Variable) Get() string { return os.Getenv(string(v)) }
