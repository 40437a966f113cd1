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
//	bridge.go     Bridge: its settings, its read loop and its end
//	commands.go   the table of commands, and the small ones
//	dial.go       the connections to the node, its version, and what a wrong port speaks
//	pool.go       which connection a call uses
//	link.go       the HTTP/2 frames of a connection: GOAWAY, and resets
//	monitor.go    whether the node is lost or replaced
//	relay.go      how tests see the frames of a client
//	call.go       one gRPC call
//	queue.go      the requests of a two-way call
//	status.go     what a gRPC status means
//	http_error.go what an HTTP status or a reset means
//	names.go      errors that nodes cannot send for names that are not ASCII
//	append*.go    appends, on calls of BatchAppend
//	delete.go     deletes
//	read.go       pages and events of a stream
//	last.go       the last number of a stream, also of a deleted one
//	read_all.go   pages of $all, and their positions
//	filter.go     filtered pages
//	index.go      what differs for an index
//	fill.go       the call that a page is filled from
//	cursor.go     keeping that call open for the next page
//	subscribe.go  subscriptions
//	follow.go     replacing the call of a subscription
//	group.go      persistent subscriptions
//	group_all.go  those on $all
//	consumer.go   the messages that a client of a group holds
//	exact*.go     the pages of the gateway, which are those of a TCP server
//	foreign.go    what else only the gateway needs
//	several*.go   appends to several streams
//
// # Goroutines
//
// The read loop serves appends and acks itself, so that they stay in order, but only queues them and never waits for
// their call. Each other request has a goroutine, and so has each call of BatchAppend. These goroutines write their replies
// themselves, in turn. While the client does not read, they wait, and the flow control of HTTP/2 stops the node.
package bridge
