// Package atomicgrpc offers an atomicstore.Store over gRPC, so that programs in other languages can validate and store
// events. The file atomicpb/atomicstore.proto describes the service.
//
//	store, err := atomicstore.New(client, atomicstore.Config[typed.Raw]{Category: "lot", Events: typed.NewRawRegistry()})
//	atomicgrpc.Register(grpcServer, store)
//
// The client sends an event, and gets all earlier events of the scope. It answers whether the new event may be stored.
// Config.Timeout of the store limits how long it may take. A later answer does not count. The same store can be used by
// other clients, by other processes and by Go code at the same time.
//
// # Limits
//
// A message to the client has all events of a scope, and at most 4 MiB, which gRPC clients accept by default. A client that
// accepts more sends the number of bytes in the header max-receive-bytes. Do not set grpc.MaxSendMsgSize of the server below that.
//
// A request beyond a limit gets a result with failed, and the stream stays open. docs/how-to/atomic-store.md lists all such cases for
// the authors of clients.
package atomicgrpc
