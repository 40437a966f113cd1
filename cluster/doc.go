// Package cluster finds the node to which a client connects. A client calls its Resolver before every attempt to
// connect. Static is a Resolver for one fixed address, and Gossip is one for a cluster.
//
// # Gossip
//
// Every node of a cluster describes all nodes in a document, which it serves over HTTP at /gossip. Gossip reads this
// document from one node after the other. These can be the configured seeds, the addresses of a name in DNS, and the
// members in the last document. It tries them in random order. When a node does not reply soon, Gossip tries the next
// one at the same time. A node or a DNS record that cannot be used does not keep Gossip from trying the others.
//
// From the members in a document, Gossip picks the best one for its Preference. If the document has no member of the
// preferred kind, Gossip reads more documents until the timeout, and picks the best member of all. This is because a
// new leader knows of its election before the other nodes do. Among equal members, Gossip keeps the one that it picked
// before, unless Failed was called for it.
//
// Gossip never picks a member that:
//
//   - is dead, shutting down, or a manager node
//   - does not accept the wanted kind of connection: plain TCP, TCP with TLS, or gRPC
//   - is refused by Config.Translate
//
// It understands the state names and JSON keys of all server versions, such as Master before 20.6 and Leader from 20.6
// on. A member in an unknown state is picked only if there is no other.
//
// With Config.GRPC, Gossip reads the members with a gRPC call over HTTP/2, as the official clients do. It then requests
// the document on the same connection, for the versions and TCP ports of the members, and does without them if that
// fails. If the call fails or takes half of the timeout, it requests the document over HTTP/1.1.
//
// With Config.TLS, Gossip uses HTTPS, and without it HTTP. It never falls back from one to the other.
package cluster
