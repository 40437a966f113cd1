// Package chaos tests the client and the embedded server with fault injection. The tests cut connections, lose and
// delay frames, suspend processes, and kill the nodes of a cluster. Then they check that no event is lost or stored
// twice, and that every call has returned a correct result. Most tests run in virtual time (testing/synctest) and in
// memory.
//
// # Plans
//
// A plan is everything that a test decides at random: the operations of the clients, their settings, and the faults
// with the time or the frame at which they happen. It is computed from a number, the seed, so the same seed always
// gives the same plan. The plan does not fix the order in which goroutines run. Therefore a seed that has failed
// once may pass several times before it fails again.
//
// There are five kinds of plans:
//
//   - plan (linearizable_test.go): several clients append and read while requests and replies are lost, delayed or
//     repeated.
//   - clusterPlan (cluster_test.go): the same, while nodes of a cluster are killed, paused and cut off.
//   - groupPlan (group_plan_test.go): workers consume persistent subscriptions while connections break, and while
//     groups are updated, deleted and created again.
//   - sagaPlan (saga_plan_test.go): two replicas run a saga while they are killed, frozen and replaced by other releases.
//   - Steps that the package rapid generates (model_test.go): one client changes and reads one stream. When a run
//     fails, rapid looks for a shorter one that fails too.
//
// The tests in proxy_test.go put a gRPC proxy in front of the server, which refuses, ends and silences calls at random.
//
// The tests in network_test.go run clients of each node preference over TCP and gRPC, while a node is cut off from its
// peers, the network is slow, or an address passes to another cluster. The seed selects the dialect, times and speeds.
//
// Other tests need no seed, because they try all faults of a kind. TestCutEverywhere breaks the connection once at
// each frame boundary and at three places inside each frame. TestAmbiguousAppends and TestAmbiguousChanges list the
// faults that can hit a write, and the result that the caller must get. The package followers, in the directory below,
// does the same as the tests here for subscriptions and listeners.
//
// # What is checked
//
//   - Appends and reads of a stream are linearizable: there is one order of all operations that explains every
//     result. An append with an unknown result may take effect at any later time, or never.
//   - In a cluster, events that were rolled back may have been confirmed and delivered before. All other events must
//     be there after the run, on all nodes.
//   - Each event of a group is acknowledged, skipped or parked in the end. It is delivered again only for a reason,
//     and with the retry count for that reason. The server respects the window of each consumer and the order of the
//     strategy. A checkpoint never covers an event that is not finished.
//
// A group may deliver an event again after its ack in three cases:
//
//   - The ack was lost with the connection.
//   - The ack came from a consumer that had already lost the event to another consumer, and the other one then left.
//   - The group was updated or the server restarted before the next checkpoint.
//
// Each checker is tested too. TestABrokenClientIsNotLinearizable, TestABrokenMemberIsCaught, TestABrokenGroupIsCaught
// and TestClusterCheckerFindsBrokenClients run the same plans with clients and servers that have a mistake on purpose.
//
// # Repeat a seed
//
// A test that fails prints the mistake, the plan, what happened, and the command that repeats the run, such as
//
//	SEED=17 go test -run '^TestOperationsAreLinearizable$/^17$' -count=100 ./tests/chaos
//
// SEED runs one seed, and SEEDS=200 runs the seeds 1 to 200. EVENTS is the number of events in
// TestASlowConsumerGetsEverythingInBoundedMemory. The step chaos of .ci/run uses higher numbers than go test does by
// default.
//
// # Add a fault
//
//   - A fault of whole frames is an eventstoretest.Fault. Add it to requestFault or replyFault in
//     linearizable_test.go, to the kinds in model_test.go, and with its expected result to ambiguities in
//     ambiguous_test.go.
//   - A fault of bytes on a connection is a faultnet.Kind. Add it to TestCutEverywhere and to addWorker in
//     group_plan_test.go.
//   - A fault of a gRPC proxy is a function in proxyFaults in proxy_test.go.
//   - A fault of a node is a constant in cluster_test.go. Add it to newClusterPlan and to the method inject in
//     cluster_run_test.go.
//   - A change of a group is a stepKind in group_plan_test.go. Carry it out in the method runStep in
//     group_run_test.go.
//
// A new random choice changes the plans of all seeds, so seeds from older failures then mean something else. After
// the change, run the tests of the broken clients and servers: they show whether the checkers still find mistakes.
package chaos
