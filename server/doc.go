// Package server is an EventStore server that runs inside your process. With it, tests and first steps need neither a
// container nor a network.
//
//	s, err := server.Start(server.Config{})
//	...
//	client, err := eventstore.Connect(ctx, s.AdminURL())
//
// It behaves like a real server of version 4.1, with the same results, numbers, texts and order of fields. Deliberate
// differences are listed in docs/embedded-server.md with their reasons. Most of them are cases in which a real server
// hangs, ends, or sends something that clients cannot read.
//
// Config.Dialect chooses another version, from 3.9.3 to 26.1:
//
//	server.Start(server.Config{Dialect: server.Dialect393()})
//
// A dialect is a set of switches, which can also be set one by one. All dialects but 5.0 and 26.1 were compared
// with recordings of real servers over TCP. Those two follow the published code. The projections are those of 4.1 in
// all dialects.
//
// The HTTP port also serves gRPC, so the official clients of all languages can connect. They see the same streams,
// groups and positions as TCP clients. Over gRPC the dialect 26.1 behaves like KurrentDB 26.1, and all others like
// EventStoreDB 23.10. Official clients send no login without TLS, so set Config.TLS or Config.NoAuth for them. See
// docs/official-clients.md.
//
// StartCluster starts a cluster of servers in one process, with elections, gossip and forwarded writes. Its nodes can
// be killed, paused and separated from each other.
//
// By default all events are in memory, and lost after Close; Config.DB keeps them on disk. Config.Projections adds the
// index streams of the system projections. The HTTP side serves users, projections and persistent subscriptions, and
// streams as JSON.
package server
