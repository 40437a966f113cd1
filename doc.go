// Package eventstore is a client for EventStoreDB, which is now called KurrentDB. It speaks the TCP protocol of the servers
// from 3.9 to 23.10, and gRPC with those from 22.10 on. The target chooses the protocol: tcp://host:1113, or a connection
// string of the official clients such as kurrentdb://host:2113. See ParseTarget.
//
// All calls of a Client go to one node. When the connection is lost, the client connects again:
//
//	client, err := eventstore.Connect(ctx, "kurrentdb://admin:changeit@db.example:2113?tlsCA=ca.pem")
//	result, err := client.Append(ctx, "account-7", eventstore.NoStream, []eventstore.EventData{
//		eventstore.JSONEvent("opened", Opened{Owner: "Ada"}),
//	})
//	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) { ... }
//
// Every call takes a context. The call returns when the context ends, also when it waits for a connection.
//
// Every operation returns an *OpError when it fails. Compare the error with errors.Is, for example with
// ErrWrongExpectedVersion. MaybeApplied reports whether a write that failed may have been stored.
//
// # Packages
//
// To store events that depend on earlier ones (docs/how-to/choose-a-write-api.md of the repository compares them):
//
//   - eventsrc computes values (aggregates) from events, and stores events that depend on these values. Its storages are
//     a server, bbolt, PostgreSQL, SQLite and DynamoDB.
//   - atomicstore stores an event only if a function accepts it after all earlier ones. The module
//     atomicstore/atomicgrpc offers this over gRPC.
//   - The module chief processes commands over gRPC, with rules in any language.
//
// To receive events (docs/reference/subscriptions.md compares them):
//
//   - subscription delivers the events of a stream, first the stored ones and then new ones: a catch-up subscription.
//   - listener calls a handler for each event of a stream, and stores a checkpoint.
//   - persistent shares the events of a stream among several processes.
//   - feed keeps a search index up to date, and rebuilds it.
//
// For any program:
//
//   - typed encodes Go values as events, converts old events, and encrypts personal data.
//   - admin manages users, projections and persistent subscriptions over HTTP.
//   - The module plugin/otel reports traces and metrics to OpenTelemetry.
//   - server is an embedded server, and cmd/eventstore runs it as a program.
//   - eventstoretest starts this server in a test, and causes faults.
//
// The client is built from these packages, which few programs import:
//
//   - cluster finds the node to connect to.
//   - conn is one connection with the TCP protocol. For gRPC, the client translates its frames.
//   - messages has the frames and messages of the TCP protocol.
package eventstore
