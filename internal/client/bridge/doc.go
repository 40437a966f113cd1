// Package bridge translates the frames of the TCP protocol into gRPC calls to one node. The client reaches it through
// an in-memory pipe, and the gateway through a socket. docs/maintainers/grpc.md explains the rules.
//
// Package tcpext defines the commands, fields and errors that the bridge adds to the TCP protocol.
//
// Backoff and discovery are left to the client. When a call fails, the bridge sends the TCP reply that makes the client
// retry or give up. It closes its net.Conn only when the node is lost, which makes the client reconnect.
//
// # Files
//
// Most files are named after their topic. Begin with bridge.go, commands.go and call.go. These names need a word:
//
//	pool.go     which connection a call uses
//	link.go     the HTTP/2 frames of a connection: GOAWAY, and resets
//	monitor.go  whether the node is lost or replaced
//	queue.go    the requests of a two-way call
//	names.go    errors that nodes cannot send for names that are not ASCII
//	last.go     the last number of a stream, also of a deleted one
//	fill.go     the call that a page is filled from, which cursor.go keeps open for the next page
//	follow.go   replacing the call of a subscription
//	foreign.go  what differs for the clients of the gateway, whose implementation gets a Reader (reader.go)
//	several*.go appends to several streams
//
// # Goroutines
//
// The read loop serves appends and acks itself, so that they stay in order, but only queues them and never waits for
// their call. Each other request has a goroutine, and so has each call of BatchAppend. These goroutines write their
// replies themselves, one at a time. While the client does not read, they wait, and the flow control of HTTP/2 stops
// the node.
package bridge
