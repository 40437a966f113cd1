// Package cospb is the generated code that a Chief of State application would have: the messages, clients and servers
// of chief_of_state.v1. Only tests use it, to show that such an application works with package chief, even in the same
// program.
package cospb

//go:generate go run -C ../../../internal/tools ./protogen -grpc -src ../../chief/internal/cospb -out ../.. chief_of_state.proto
