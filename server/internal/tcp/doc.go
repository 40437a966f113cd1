// Package tcp serves the TCP protocol.
//
// Each connection is a session with three goroutines: one reads and handles requests (session.go, dispatch.go), one
// writes queued output (output.go), and one monitors heartbeats (heartbeat.go). The services table in dispatch.go maps
// each command to its handler.
package tcp
