// Package client has the tests and benchmarks of the root package, eventstore. They use the embedded server, or play
// a server frame by frame.
package client
