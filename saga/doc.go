// Package saga reacts to the events of one aggregate by changing another. This saga settles an invoice when its payment
// arrives:
//
//	billing, err := saga.New(ctx, client, saga.Config{Name: "billing"},
//		saga.On(payments, invoices, func(c *saga.Step, e typed.Event[Paid]) {
//			c.Update(invoices, e.StreamKey(), Invoice.settle)
//		}),
//	)
//
// Each instance of your service calls [New] before it serves requests, and then [Saga.Run] in a goroutine.
//
// A saga has three kinds of rules. [On] declares a step, which answers an event with commands to aggregates, its
// targets. [Deadline] changes an aggregate when a time has come. [Call] calls another system and stores the outcome.
// Each stores its events exactly once, through crashes, replays, deployments and rollbacks. A saga needs nothing but
// the event store.
//
// # Guarantees
//
//  1. Each command takes effect once, even if its decision returned no events. A command or call to a deleted aggregate
//     is dropped with a warning.
//  2. Steps run in the order of the log. A step that fails is retried, and the steps for later events wait, unless you
//     set [Config.OnFailure] or [Config.Parallel].
//  3. A call is retried until it returns an outcome. No step, deadline or call to another category waits for it.
//  4. A step or call handles each event that is stored after [New] has first recorded the rule, and skips all earlier
//     events.
//  5. A deadline runs when the clocks of the instance and the server have both reached its time, normally within 0.1 s.
//     It first waits for the commands that the steps have for that aggregate, from events that were stored by then.
//  6. A deadline stores events once each time an event sets it. A release that changes the function for its time moves
//     the open deadlines, and does not repeat those that have run.
//
// The IDs of commands are stored with their events. So the targets, and the aggregates that have deadlines, must keep
// all their events, as for [eventsrc.Once].
//
// # Several instances
//
// The steps share one [listener.Listener] on $all, and the calls have a listener for each target category. These
// listeners share one lease, so one instance runs them all. After a crash, they wait until another instance has taken
// the lease. Deadlines need no lease, so they stay on time as long as one instance is running, unless their aggregate
// awaits a command of a step.
//
// # Moving to another server
//
// After you have copied the events to another server, translate the checkpoints of [Saga.Listeners] as for any
// listener. For a listener that has held events, save the checkpoint [eventstore.Start] instead. The saga repairs its
// other records by itself.
package saga
