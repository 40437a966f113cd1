// Package pb holds the protobuf messages of the EventStoreDB TCP protocol, generated from
// goeventstore/tcp/v1/messages.proto in this directory.
//
// After changing that file, run
//
//	go generate ./messages/pb
//
// in the root of the repository. It needs only Go.
package pb

//go:generate go run -C ../../internal/tools ./protogen -src ../../messages/pb -out ../.. goeventstore/tcp/v1/messages.proto
