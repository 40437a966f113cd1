// Package restores replaces a server with a restored backup at a random moment of a read, a load or a catch-up, in virtual
// time. The consumer must get the events of one history, or an error.
//
// Two servers have the same first events, the backup. The old server then has events that get lost, and the restored one
// has new events in their place. The client reaches them over TCP, over gRPC, or through a gRPC proxy that keeps its
// connection open. In a third of the plans the history stays the same, and the consumer must get all events and no error.
//
// A seed fixes the plan but not the order in which goroutines run. SEED runs one seed, and SEEDS=2000 runs the seeds 1
// to 2000.
package restores
