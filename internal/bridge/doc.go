// Package bridge serves the frames of the TCP protocol with gRPC calls to one node. The client reaches it through a
// pipe in memory, and the gateway through a socket. docs/maintainers/grpc.md has the rules and their reasons.
//
// A bridge has no retries and no discovery. When a call ends without a gRPC status, the bridge closes its net.Conn, and
// the client recovers as it does after any lost connection.
//
// # Files
//
//	bridge.go     Bridge: its settings, its read loop and its end
//	commands.go   the table of commands, and the small ones
//	dial.go       the connections to the node, its version, and what a wrong port speaks
//	relay.go      how tests see the frames of a client
//	call.go       one gRPC call
//	queue.go      the requests of a two-way call
//	status.go     what a gRPC status means
//	append*.go    appends, on calls of BatchAppend
//	delete.go     deletes
//	read.go       pages and events of a stream
//	last.go       the last number of a stream, also of a deleted one
//	read_all.go   pages of $all, and their positions
//	filter.go     filtered pages
//	subscribe.go  subscriptions
//	group.go      persistent subscriptions
//	foreign.go    what only the gateway needs
//	group_all.go  those on $all
//	several*.go   appends to several streams
//
// # Goroutines
//
// The read loop serves appends and acks itself, so that they stay in order. Each other request has a goroutine, and so
// has each call of BatchAppend. These goroutines write their replies themselves, in turn. While the client does not
// read, they wait, and the flow control of HTTP/2 stops the node.
package bridge
