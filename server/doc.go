// Package server is a server like EventStoreDB or KurrentDB that runs inside your process. With it, tests and first
// steps need no container. In a test, start it with package eventstoretest.
//
//	s, err := server.Start(server.Config{})
//	...
//	client, err := eventstore.Connect(ctx, s.AdminURL())
//
// The server has a TCP port and an HTTP port. The HTTP port serves gRPC, and an API for users, projections, groups and
// streams. All clients see the same streams, groups and positions. The official clients of all languages can connect
// too: see docs/how-to/official-clients.md.
//
// Config.Dialect chooses the version of a real server that it behaves like, from 3.9.3 to 26.1. The default is 4.1. Over
// gRPC the dialect 26.1 behaves like KurrentDB 26.1, and all others like EventStoreDB 23.10. docs/reference/embedded-server.md says
// which dialects were compared with recordings of real servers, and docs/reference/server-differences.md lists what differs on
// purpose.
//
// By default all events are in memory, and lost after Close. Config.DB keeps them on disk.
//
// StartCluster starts a cluster of servers in one process, with elections, gossip and forwarded writes. Its nodes can
// be killed, paused and separated from each other.
package server
