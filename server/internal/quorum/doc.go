// Package quorum simulates how the nodes of a cluster elect a leader and replicate the log. All nodes are in one World,
// which has no goroutines, sockets or clocks. Its owner tells it the time. The times and states are those of a real
// cluster, from the recordings in testdata/captures/cluster-4.1.4. The simulation is for tests: it does not make data
// safe.
//
// # Nodes
//
// On disk, a node has its log, the number of entries that it knows to be committed, and the last epoch for which it has
// made a promise. An entry is what the leader's writer stored at once. The disk survives Kill. In memory, a node has
// its state, the leader that it knows, and its view of all other nodes, which is its gossip.
//
// Nodes learn about each other only by messages. A message takes linkDelay, and messages between two nodes keep their
// order. A message is lost if the nodes are separated or the receiver is down. It waits if the receiver is paused.
// Other nodes notice the end of a node only after some time.
//
// # The log
//
//	leader    Propose appends an entry to its log and sends it to all replicas that have subscribed
//	replica   appends entries that continue its log, and reports the length of the log
//	leader    commits entries that a majority of the voting nodes has; the next message tells the replicas
//
// Entries of an earlier epoch are committed only together with a later one of the leader's own epoch. A replica that
// subscribes removes all entries after the last one that it has in common with the leader. So entries are lost that an
// old leader had accepted and not replicated. If the server of the replica has such entries in its store, the node has
// to start again (Host.Restart), like a real one.
//
// # Elections
//
// A node that sees a majority but no living leader becomes the coordinator of an election after a while. It asks all
// nodes for a promise to take part in a new epoch, and in no earlier one. A node makes one promise for each epoch. When
// the coordinator has promises of a majority, it chooses the node with the newest log. The criteria are the epoch of
// the last entry, the length of the log, whether the node leads already, its priority, and its instance id. So the new
// leader has all committed entries.
//
// If there is a leader already, it stays, and only the number of the epoch rises. This happens when a node joins. Such
// a leader goes on during the election, while the other nodes take no more entries of the old epoch.
//
// A leader that resigns takes no more writes, steps down when its log is committed, and starts an election.
//
//	Unknown      knows no leader; also a leader that has not seen a majority for quorumGrace
//	PreMaster    was elected, but the entries that it found in its log are not committed yet
//	Master       leads and takes writes
//	PreReplica   knows the leader, but has heard nothing from it yet
//	CatchingUp   receives the log
//	Clone        has the log; a node beyond the size of the cluster stays a clone and does not vote
//	Slave        has the log and votes; a ReadOnlyReplica has the log and does not vote
//
//	Unknown -> PreMaster -> Master                       it was elected
//	any -> PreReplica -> CatchingUp (-> Clone) -> Slave  another node was elected
//	Master -> Unknown                                    no majority for quorumGrace, a leader of a later epoch, or it resigns
//	Slave -> Unknown                                     the leader is gone, and there is no majority for quorumGrace
//
// A Slave whose leader is gone stays a Slave, and names this leader until the next election is over. A Slave may miss
// an election while its old leader is still alive as a replica. Then the new leader tells it when it learns about this
// from gossip.
package quorum
