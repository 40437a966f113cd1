// Package rpcpb holds the protobuf messages of the gRPC protocol, generated from goeventstore/rpc/v1 in this directory.
//
// The messages use the field numbers of real servers but names of our own, so that a program can also link an official
// client. Two types with the same name would make it panic at startup.
//
// After a change of a .proto file run
//
//	go generate ./internal/protocol/rpc/rpcpb
package rpcpb

//go:generate go run -C ../../../tools ./protogen -src ../protocol/rpc/rpcpb -out ../.. goeventstore/rpc/v1/common.proto goeventstore/rpc/v1/streams.proto goeventstore/rpc/v1/groups.proto goeventstore/rpc/v1/several.proto goeventstore/rpc/v1/node.proto goeventstore/rpc/v1/admin.proto
