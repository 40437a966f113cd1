// Package bench measures how many commands per second a service of package chief processes, and how long a command takes:
//
//	go test -run "^$" -bench . ./chief/internal/bench
//	ENTITIES=1000000 go test -bench /entities=1000000 -timeout 30m ./chief/internal/bench
//
// It compares the service with a plain gRPC handler, which appends each command to the stream of its entity without looking
// at the state. Both use an embedded server, which keeps its events in memory. Clients, handlers and server share one
// process and its processors. The writer of the service is a Go value. It adds a number to the state.
//
// Each entity exists before the measurement. The commands go to random entities. Commands of one entity wait for each other
// in the service, so with one entity, more clients only get longer times.
package bench
