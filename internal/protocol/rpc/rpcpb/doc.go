// Package rpcpb holds the protobuf messages of the gRPC protocol, generated from goeventstore/rpc/v1 in this folder.
//
// The messages have the field numbers of real servers, and names of our own. So a program can link an official client
// too: two types with one name would make it panic at its start.
//
// After a change of a .proto file run
//
//	go generate ./internal/protocol/rpc/rpcpb
package rpcpb

//go:generate go run -C ../../../tools ./protogen -src ../protocol/rpc/rpcpb -out ../.. goeventstore/rpc/v1/common.proto goeventstore/rpc/v1/streams.proto goeventstore/rpc/v1/groups.proto goeventstore/rpc/v1/several.proto goeventstore/rpc/v1/node.proto goeventstore/rpc/v1/admin.proto
