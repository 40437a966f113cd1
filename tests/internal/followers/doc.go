// Package followers tests subscriptions, listeners and fan-outs with fault injection. Connections break at any byte,
// the server restarts, handlers fail, panic and block, and processes are stopped, killed and paused.
//
// A seed gives a plan with all events and faults. The plan does not fix the order in which goroutines run.
// Everything that happens is recorded on a tape. At the end the checker compares the tape with the events on the
// server. A test that fails prints the mistake, the plan, the tape and the command that repeats it.
//
// # What is checked
//
//   - A subscription delivers each event once and in order.
//   - A listener skips no event. Its stored checkpoint never covers an event that was not handled, at any time.
//   - Results that a handler writes in the transaction of the checkpoint exist once for each event up to the
//     checkpoint.
//   - If processes share a lease, a process cannot save a checkpoint after another one has got the lease.
//   - A consumer of a fan-out gets all events, or an error with the exact range that it has missed.
//   - CaughtUp and FellBehind alternate, and all events that were stored before are handled when CaughtUp comes.
//   - A patch handles all events up to its end, and no other handler runs at the same time.
//   - Events that a listener has skipped are replayed until no failure is stored any more.
//   - When a stream is truncated, a follower may only miss the truncated events.
//
// TestABrokenFollowerIsCaught, TestABrokenTransactionIsCaught and TestALeaseForEverybodyIsCaught run the same plans
// with mistakes on purpose, and show that the checker finds them.
//
// # Add a kind
//
// A Kind is one way to follow a stream. Its function Prepare returns a Follower, whose function Follow runs until
// the Context of its Life ends. Follow passes each event to Life.Work, which simulates the handler and records the
// result. The kinds of the root module are in kinds.go. Kinds that need a database driver are in the modules that
// have the driver.
package followers
