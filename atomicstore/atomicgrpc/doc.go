// Package atomicgrpc serves an [atomicstore.Store] over gRPC, so that programs in other languages can validate and
// store events. The service is defined in atomicpb/atomicstore.proto.
//
//	store, err := atomicstore.New(client, atomicstore.Config[typed.Raw]{Category: "lot", Events: typed.NewRawRegistry()})
//	atomicgrpc.Register(grpcServer, store)
//
// A client sends an event, receives all earlier events of the scope, and replies whether the new one may be stored. A
// reply that takes longer than the store's [atomicstore.Config.Timeout] is ignored. Other clients, other processes and
// Go code can use the same store concurrently.
//
// # Limits
//
// A message to the client contains all events of a scope and is limited to 4 MiB, which is what gRPC clients accept by
// default. A client that accepts more can send its limit in the max-receive-bytes header. Do not set the server's
// [grpc.MaxSendMsgSize] below that limit.
//
// # Failures
//
// Every request gets a result. In these cases it has failed set, with a reason, and the stream stays open:
//
//   - The event type is missing or starts with $.
//   - The scope's events would exceed the message limit. For a repeated request the result also has was_accepted.
//   - 1,000 requests are already in progress on the stream.
//   - The request needs a validation, but the client has closed its side of the stream.
//   - A function of the store, such as Config.Scope, panicked.
//
// No new event is stored if the message limit or the limit of 1,000 requests is exceeded.
//
// A validation_response without a validation_token fails all requests in progress, and ends the stream with
// InvalidArgument. gRPC itself ends the stream if the client sends a message that is larger than the server accepts. A
// gRPC server accepts 4 MiB by default.
//
// If another program has written a link into a scope, the client receives the link and not its target, so that it
// cannot see other streams.
package atomicgrpc
