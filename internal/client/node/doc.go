// Package node finds the node that a client should use, connects to it, and notices when the client should leave it. It
// hands out connections, and knows nothing of the calls that package transport sends on them.
//
// A [Dialer] discovers nodes, dials them, and probes each new connection. A [Supervisor] watches the connection in use,
// and looks for a better one if its node is lost, partitioned from its cluster or no longer the leader. The transport
// calls both, and neither calls the transport. docs/maintainers/failover.md describes a failover step by step.
//
// # Files
//
//	connect.go        the first connection, and the next one after a loss
//	dial.go           one dial of one address
//	dial_member.go    dialing a member of a cluster that may hang
//	probe.go          waiting until a server has loaded its users
//	supervisor.go     when to look for another node
//	hint.go           what a reply says about the leader
//	leader_check.go   asking a node whether it leads
//	partition.go      asking gossip whether a node has lost its cluster
//	leader_search.go  what follows from the hints of a node, and when the client may ask gossip
//	failover.go       one attempt to move to another node
package node
