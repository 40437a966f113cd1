// Package chiefpb contains the protobuf messages and gRPC services of package chief, generated from the .proto files in
// this directory. It does not conflict with a program's own generated code for chief_of_state.v1.
package chiefpb

//go:generate go run -C ../../internal/tools ./protogen -grpc -src ../.. -out ../.. chief/chiefpb/chief.proto chief/chiefpb/history.proto chief/chiefpb/readside.proto chief/chiefpb/subscription.proto
