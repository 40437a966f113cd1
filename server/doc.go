// Package server runs an embedded server that is compatible with EventStoreDB and KurrentDB, so that you can develop
// and test without a container. In tests, start it through [github.com/goeventstore/eventstore/eventstoretest], which
// adds cleanup and fault injection.
//
//	s, err := server.Start(server.Config{})
//	if err != nil {
//		return err
//	}
//	defer s.Close()
//
//	client, err := eventstore.Connect(ctx, s.AdminURL())
//
// A [Server] listens on a TCP port and an HTTP port. The HTTP port serves gRPC as well as the HTTP API for users,
// projections, persistent subscriptions and streams. Clients see the same data and positions whichever protocol they
// use. The official clients of other languages can connect too, as described in docs/programs/test-server.md.
//
// # Storage
//
// By default, events are kept in memory and lost when the server is closed. Set Config.DB to store them on disk.
// [Server.Backup] copies the database of a running server, and [Salvage] recovers events from a damaged one.
//
// # Dialects
//
// A [Dialect] selects the version of a real server to emulate, from 3.9.3 to 26.1. The default is 4.1. Over gRPC,
// [Dialect260] and [Dialect261] behave like KurrentDB, and all other dialects behave like EventStoreDB 23.10.
// docs/programs/embedded-server.md says which dialects were compared with recordings of real servers, and
// testdata/server-differences.md lists the deliberate differences.
//
// # Clusters
//
// [StartCluster] runs a [Cluster] in one process, with elections, gossip and write forwarding. You can kill, pause and
// partition its nodes to test failover.
package server
