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
// A request that exceeds a limit gets a result with failed set, and the stream stays open. All such cases are listed in
// docs/how-to/atomic-store.md, "Use the store from other languages".
package atomicgrpc
