// Package gateway lets TCP clients in any language use a server that has only gRPC. It accepts connections and runs a
// bridge for each. docs/how-to/gateway.md describes it for operators.
//
// A session stands between the socket and the bridge. It checks each request against the limits, and changes the few
// replies that only our own client would understand. The gateway never repeats a request, and has no login of its own.
//
// # Files
//
//	gateway.go   Gateway: its settings, its listener and its log
//	nodes.go     the target, and the node for the next client
//	gossip.go    the reply to GET /gossip, for clients that discover their node
//	session.go   one client: its heartbeats, its deadlines and its end
//	requests.go  the frames from a client, and their limits
//	appends.go   the appends that wait for their replies
//	replies.go   the frames to a client
package gateway
