// Package chief processes the commands of applications over gRPC, and keeps the state of their entities in EventStore. It
// does what Chief of State does, with the same messages, so the clients and write handlers of an application need no
// change.
//
//	service, err := chief.New(client, chief.Config{
//		Service: "bank",
//		Writer:  chief.RemoteWriter(conn),
//	})
//	defer service.Close()
//	service.Register(grpcServer)
//
// An entity is something with an id and a state, such as a bank account. For each command, the service asks the writer
// which events follow from it, and which state the entity has after each event. It stores all events of a command
// together, or none.
//
// Each entity has its own stream, <service>-<entity id>. Each event in it also has the state after the event, so the
// service reads only the last one. Any number of processes can serve the same entities. If two of them work on one entity
// at the same time, one stores its events, and the other starts again with the new state.
//
// The HistoryService of package chiefpb has the earlier states, by revision or by time. In Go, use Service.At,
// Service.AtTime and Service.History.
//
// Config.KeepEvents removes old events, as soon as all read sides have handled them.
//
// Clients without gRPC can use Service.HTTPHandler. Config.Subscriptions lets clients follow the events of one entity
// or of all, and Service.Subscribe and Service.SubscribeAll do that in Go.
//
// # Errors
//
// A client gets the errors of the writer as they are: code, message and details. These codes come from the service:
//
//   - INVALID_ARGUMENT: a part of the request is missing or not valid, or the writer has returned a type that is not
//     allowed.
//   - NOT_FOUND: the entity has no state.
//   - DEADLINE_EXCEEDED: see Config.Timeout.
//   - UNAVAILABLE: EventStore cannot be reached or is too busy, or the writer failed too often, see WithBreaker.
//   - ABORTED: the entity does not have the expected revision.
//   - ALREADY_EXISTS: a command with this idempotency key was processed, and its result is deleted.
//   - OUT_OF_RANGE: a subscription would begin after the last event of EventStore.
//   - RESOURCE_EXHAUSTED: a limit of Config is reached, or an event and its state are too large for EventStore.
//   - UNKNOWN: the events of the command may have been stored.
//   - INTERNAL: everything else.
//
// # Commands that are sent again
//
// Give each command an idempotency key, and you can send it again after any error. The entity remembers the key during its
// next events, see Config.KeyWindow. If the command also has the expected revision, it never has an effect twice, however
// late you repeat it. See IdempotencyKeyHeader and ExpectedRevisionHeader.
//
// Without a key, a command can be sent again only after an error with ReasonNotStored. After ReasonMaybeStored, after an
// error of the connection and after a deadline of the client, read the state first. So let gRPC repeat commands by itself,
// after UNAVAILABLE, only if they have a key.
package chief
