// Package swarm tests listeners with a random subset of all options, operations and faults for each seed, in virtual
// time. One oracle judges every run, and excuses only what the manual or a doc comment states.
//
//	SEEDS=100 go test ./tests/swarm                             the seeds 1 to 100
//	SEEDS=100 SKIP_SEEDS=5000 go test ./tests/swarm             the seeds 5001 to 5100
//	SEEDS=100 WITH='tx Fanout' WITHOUT=cluster go test ...      with some options forced on or off
//
// A seed gives a plan, which has the options and a list of steps. A failure prints its plan in two commands: one
// repeats it, and one shrinks it and prints the trace of the smallest. A plan does not fix the order of goroutines, so
// both make several runs, whose number TRIES sets. For the same reason, the swarm runs only if SEEDS or SEED is set.
//
// # Adding to it
//
//	options_test.go   a row for each option, and for each fault that strikes at random during a whole run
//	actions_test.go   a row for each operation, and for each fault that begins and ends with a step
//	oracle_test.go    what must hold for the rows; promises_test.go has the same for the results of calls
//
// A row has all that the swarm needs: the name, when it is allowed, and what it does.
package swarm
