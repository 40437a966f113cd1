// Package gateway lets TCP clients in any language use a server that supports only gRPC. It accepts connections and
// runs a bridge for each. docs/programs/gateway.md describes it for operators.
//
// A session sits between the socket and the bridge. It checks each request against the limits, and rewrites the few
// replies that only our own client would understand. The gateway never retries a request and has no credentials of its
// own.
//
// # Files
//
//	gateway.go   Gateway: its settings, its listener and its log
//	nodes.go     the connection string, and the choice of a node for each client
//	gossip.go    the reply to GET /gossip, for clients that discover their node
//	session.go   one client: its heartbeats, its timeouts and its shutdown
//	requests.go  the frames from a client, and their limits
//	appends.go   the appends that wait for their replies
//	replies.go   the frames to a client
package gateway
