// Package quorum simulates leader election and log replication in a cluster. All nodes live in one [World], which has
// no goroutines, sockets or clocks; its owner advances the time. The timing and states match the recordings of a real
// cluster in testdata/captures/cluster-4.1.4. The simulation is meant for tests and provides no durability.
//
// # Nodes
//
// A node's simulated disk, which survives Kill, holds its log, the number of entries that it knows to be committed, and
// the last epoch for which it made a promise. An entry is what the leader's writer stored in one commit. A node's
// memory holds its state, the leader that it knows, and its view of the other nodes, which it reports as gossip.
//
// Nodes learn about each other only through messages, so they notice a failed node only after a delay. A message takes
// linkDelay, and messages between two nodes arrive in order. A message is lost if the nodes are partitioned or the
// receiver is down, and is queued if the receiver is paused.
//
// # The log
//
//	leader    Propose appends an entry to its log and sends it to all replicas that have subscribed
//	replica   appends entries that continue its log, and reports the length of the log
//	leader    commits entries that a majority of the voting nodes has; the next message tells the replicas
//
// Entries of an earlier epoch are committed only together with a later entry of the leader's own epoch. When a replica
// subscribes, it truncates its log after the last entry that it shares with the leader, which discards entries that an
// old leader accepted but did not replicate. If the replica's server already has such entries in its store, the node
// must restart (Host.Restart), as a real one does.
//
// # Elections
//
// A node that sees a majority but no live leader eventually coordinates an election. It asks all nodes to promise to
// take part in a new epoch and in no earlier one, and each node makes one promise per epoch. Once a majority has
// promised, the coordinator chooses the node with the newest log, so that the new leader has all committed entries. It
// compares the epoch of the last entry, the length of the log, whether the node is already the leader, its priority and
// its instance ID, in that order.
//
// If there already is a leader, as when a node joins, it remains the leader and only the epoch number increases. It
// keeps working during the election, but the other nodes accept no more entries of the old epoch.
//
// A leader that resigns stops accepting writes, steps down once its log is committed, and starts an election.
//
//	Unknown      knows no leader; also a leader that has not seen a majority for quorumGrace
//	PreMaster    was elected, but the entries that it found in its log are not committed yet
//	Master       is the leader and accepts writes
//	PreReplica   knows the leader, but has not heard from it yet
//	CatchingUp   is receiving the log
//	Clone        has the log; a node beyond the cluster size remains a clone and does not vote
//	Slave        has the log and votes; a ReadOnlyReplica has the log and does not vote
//
//	Unknown -> PreMaster -> Master                       it was elected
//	any -> PreReplica -> CatchingUp (-> Clone) -> Slave  another node was elected
//	Master -> Unknown                                    no majority for quorumGrace, a newer leader, or it resigns
//	Slave -> Unknown                                     the leader is down, and there is no majority for quorumGrace
//	Slave -> PreReplica                                  the same, after KeepOldLeader
//
// A Slave whose leader is down remains a Slave and keeps naming that leader until the next election is over. A Slave
// can also miss an election while its old leader is still alive as a replica. The new leader then informs it after
// noticing this in gossip.
package quorum
