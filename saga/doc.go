// Package saga answers events with commands and calls, and runs decisions when their time has come. Each takes effect
// exactly once, through crashes, replays, rollouts and rollbacks. It needs nothing but the event store.
//
//	s, err := saga.New(ctx, client, saga.Config{Name: "settlement"},
//		saga.Call(lots, payments, 30*time.Second, charge),
//		saga.On(payments, lots, func(c *saga.Step, e typed.Event[Charged]) { c.Update(lots, e.StreamKey(), Lot.sell) }),
//		saga.Deadline(lots, "due", Lot.due, Lot.expire),
//	)
//
// Each replica calls [New] before it serves requests, and then [Saga.Run] beside its server.
//
// # Rules
//
//  1. Each command takes effect once, also if its decision had no events. A command or call to a deleted aggregate is
//     dropped with a warning.
//  2. Steps run in the order of the log. One that fails is retried, and the later ones wait, unless you set
//     [Config.OnFailure] or [Config.Parallel].
//  3. A call is retried until it returns an outcome. No step, deadline or call to another category waits for it.
//  4. A step or call acts on each event that is stored after [New] has first recorded it, and on no earlier one.
//  5. A deadline runs when the clocks of the replica and the server have both reached it, normally within 0.1 s. It
//     first waits for the commands that the steps have for that aggregate, from events that were stored by then.
//  6. A deadline stores events once each time an event sets it. A release that changes its function moves the open
//     deadlines, and repeats none.
//  7. After a copy to another server, translate the checkpoints of [Saga.Listeners] as for any listener, or save
//     [eventstore.Start] for one that holds events. All other records repair themselves.
//
// The steps share one [listener.Listener] on $all, and the calls have one for each target category. These listeners
// share one lease, so one replica runs them all. After a crash, they wait for the takeover. Deadlines need no lease, so
// they stay on time for as long as one replica lives.
//
// The IDs of commands are stored with their events. So the targets, and the aggregates that have deadlines, must keep
// all their events, as for [eventsrc.Once].
package saga
