// Package chief implements an event sourcing service for clients and business rules in any language. It speaks the gRPC
// protocol of Chief of State, so existing clients and write handlers work unchanged, and it stores its events in
// EventStoreDB, KurrentDB or the embedded server. The chief command runs it as a standalone program. To run it in your
// own:
//
//	service, err := chief.New(client, chief.Config{
//		Service: "bank",
//		Writer:  chief.RemoteWriter(conn), // a connection to your write handler
//	})
//	if err != nil {
//		return err
//	}
//	defer service.Close()
//	grpcServer := grpc.NewServer(service.ServerOptions()...)
//	service.Register(grpcServer)
//	return grpcServer.Serve(listener)
//
// Clients send commands to an entity, which is anything with an ID and a state, such as a bank account. For each
// command, the [Service] asks a [Writer] which events result and what the state is after each of them, and then appends
// the events atomically.
//
// Each entity has its own stream, <service>-<entity ID>. Every event is stored with the resulting state, so loading an
// entity takes a single read. Any number of processes can serve the same entities: if two of them race on an entity,
// the loser handles its command again with the new state.
//
// [Service.At], [Service.AtTime] and [Service.History] return past states, as does the gRPC HistoryService of package
// [chiefpb]. [Service.Subscribe] and [Service.SubscribeAll] follow new events, and Config.Subscriptions offers the same
// to gRPC clients. [Service.HTTPHandler] serves clients that cannot use gRPC. Config.KeepEvents removes old events once
// all read sides have handled them.
//
// Package [github.com/goeventstore/eventstore/chief/chieftyped] lets you write rules and clients with your own message
// types, [github.com/goeventstore/eventstore/chief/readside] keeps read models up to date, and
// [github.com/goeventstore/eventstore/chief/chieftest] helps with tests.
//
// # Errors
//
// An error from the writer reaches the client unchanged, with its code, message and details. The service itself uses
// these codes:
//
//   - INVALID_ARGUMENT: part of the request is missing or invalid, or the writer returned a type that is not allowed.
//   - NOT_FOUND: the entity has no state.
//   - DEADLINE_EXCEEDED: the request took longer than Config.Timeout.
//   - UNAVAILABLE: the event store is unreachable or overloaded, or the circuit breaker of [WithBreaker] is open.
//   - ABORTED: the entity is not at the expected revision.
//   - ALREADY_EXISTS: a command with this idempotency key was processed before, but its result has been deleted.
//   - OUT_OF_RANGE: a subscription's checkpoint is beyond the end of the log.
//   - RESOURCE_EXHAUSTED: a limit in [Config] was reached, or an event and its state are too large for the event store.
//   - UNKNOWN: the command's events may or may not have been stored.
//   - INTERNAL: any other failure.
//
// # Retrying commands
//
// A command with an idempotency key ([IdempotencyKeyHeader]) is safe to retry after any error, as long as its events
// exist. If they are removed, as by Config.KeepEvents, that holds until the entity has received Config.KeyWindow
// further events. If the command also has an expected revision ([ExpectedRevisionHeader]), even a later retry is not
// applied. Deleting an entity's stream removes all its keys, and takes it back to revision 0.
//
// Without a key, a retry is safe only after an error with [ReasonNotStored]. After [ReasonMaybeStored], a connection
// error or a client-side deadline, check the entity's state first. For the same reason, enable gRPC's automatic retries
// on UNAVAILABLE only for commands that have a key.
package chief
