// Package atomicpb contains the messages and service definition for package atomicgrpc. It is generated from
// atomicstore.proto in this directory, from which you can also generate clients in other languages.
package atomicpb

//go:generate go run -C ../../../internal/tools ./protogen -grpc -src ../../atomicstore/atomicgrpc/atomicpb -out ../.. atomicstore.proto
