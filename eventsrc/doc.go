// Package eventsrc implements event-sourced aggregates. It builds state from the events of a stream, and appends new
// events that depend on that state.
//
// Each aggregate is identified by a key and has its own stream. A [Stream] represents all streams of one category, such
// as bank accounts, and a [View] defines how to build state from their events:
//
//	accountEvents := typed.NewRegistry[AccountEvent]( // an interface that your event types implement
//		typed.JSON[Deposited]("deposited"),
//		typed.JSON[Withdrawn]("withdrawn"),
//	)
//	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents) // account 7 is stored in account-7
//	accounts := stream.View(func(a Account, e typed.Event[AccountEvent]) Account { ... })
//
//	account, err := accounts.Get(ctx, "7")
//
// That function, each decision and each caller gets a value of its own, and may change it. [NewView] takes further
// settings, such as snapshots.
//
// [View.Update] passes the current state to your function, and appends the events that it returns:
//
//	account, err := accounts.Update(ctx, "7", func(a Account) ([]AccountEvent, error) {
//		if a.Cents < cents {
//			return nil, errFunds
//		}
//		return []AccountEvent{Withdrawn{Cents: cents}}, nil
//	})
//
// Update uses optimistic concurrency instead of locks, so any number of processes can update the same aggregate. If
// another writer appends first, Update calls the function again with the new state. Pass a [RequestID] to make the call
// idempotent. [View.Delete] closes and deletes an aggregate.
//
// To update an aggregate in reaction to an event or at a deadline, or to cause an effect outside the event store, such
// as a charge or an email, use [github.com/goeventstore/eventstore/saga]. A handler of your own uses [Once] and
// [Stream.Call] instead.
//
// [Transact] makes one atomic decision about several aggregates, such as a transfer between two accounts. If you only
// need to insert, update and delete values, [Values] saves you from defining events. Package eventsrctest tests
// decisions without a server.
//
// # Reading state
//
// [View.Get] returns the current [State]. [View.At], [View.AtTime] and [View.History] return past states, and
// [View.Follow] waits for new ones. The events of a stream are numbered from 0, and a state's sequence is the number of
// the last event that it includes, or -1 if there are none. A [Token] passes that information to another process, or to
// [WaitFor], which waits until a read model has caught up.
//
// # Storage
//
// [On] stores events on a server or cluster, over TCP or gRPC, and [Memory] keeps them in the process. Subpackages
// provide other backends: boltstorage for a bbolt file, sqlstorage for PostgreSQL and SQLite, dynamostorage for Amazon
// DynamoDB, and redissnapshots for snapshots in Redis. Implement [Storage] to add your own.
//
// Packages subscription, listener, persistent, feed and saga read from a server, so they never see events in any other
// storage. [View.Follow] works with every storage, but follows only one key.
package eventsrc
