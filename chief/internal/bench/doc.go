// Package bench measures the command throughput and latency of package chief:
//
//	go test -run "^$" -bench . ./chief/internal/bench
//	ENTITIES=1000000 go test -bench /entities=1000000 -timeout 30m ./chief/internal/bench
//
// The baseline is a plain gRPC handler that appends each command to its entity's stream without loading the state. Both
// use an in-memory embedded server, and clients, handlers and server share one process and its CPUs. The service's
// writer is a Go value that adds a number to the state.
//
// All entities are created before the measurement, and each command goes to a random one. The service serializes the
// commands of an entity, so with a single entity, more clients only increase latency.
package bench
