// Package tcpext defines what the gRPC bridge adds to the TCP protocol. The client sends TCP frames even to a gRPC
// node, and package bridge serves them with gRPC calls. Whatever gRPC can do and TCP cannot therefore needs a private
// command, field or error. Both sides use this package to encode and decode these, so that neither knows their format.
//
// No server understands the extensions. The gateway's clients see only the error messages of [Reason] and the positions
// of [Position.Marker].
//
// # Files
//
//	protocol.go    the table of what each protocol supports
//	reason.go      errors for which TCP has no result code
//	position.go    positions in $all, and markers between events
//	page.go        pages that share one gRPC call
//	chain.go       appends that must stay in order across streams
//	several*.go    atomic appends to several streams
//	group.go       persistent subscriptions to $all, and the settings of a group
//	token.go       bearer tokens
package tcpext
