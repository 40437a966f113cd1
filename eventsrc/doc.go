// Package eventsrc computes values from the events of streams, and stores events that depend on these values.
//
// A Stream value stands for the streams of a category, such as bank accounts: one EventStore stream for each account. The
// account has a key. A View computes a value from its events, such as the balance. Other libraries call it an aggregate:
//
//	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents) // the account 7 is in the stream account-7
//	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{
//		Evolve: func(a Account, e typed.Event[AccountEvent]) Account { ... },
//	})
//
//	account, err := accounts.Get(ctx, "7")
//
// View.Update decides with this value which events to store. No other event can come between the value and the new events:
//
//	account, err := accounts.Update(ctx, "7", func(a Account) ([]AccountEvent, error) {
//		if a.Cents < cents {
//			return nil, errFunds
//		}
//		return []AccountEvent{Withdrawn{Cents: cents}}, nil
//	})
//
// Any number of processes can do this at the same time, without locks. If the stream has newer events, Update calls the
// function again with the new value.
//
// Transact makes one such decision about several keys, such as a transfer between two accounts.
//
// Values is for streams that hold one value, which programs insert, update and delete.
//
// # Event numbers
//
// The events of a stream are numbered from 0. The sequence of a state is the number of the last event in it. Without
// events, it is -1.
//
// # Where the events are
//
// On stores events in a server or cluster, over TCP or gRPC. Memory keeps them in the process. Packages below this one
// have other storages: boltstorage for a file of bbolt, sqlstorage for PostgreSQL and SQLite, and dynamostorage for Amazon
// DynamoDB. Package redissnapshots stores snapshots in Redis. A type of your own that implements Storage can store events
// elsewhere.
//
// Packages subscription, listener, persistent and feed read from an EventStore server. They never see the events of another
// storage. View.Follow works with each storage, for one key.
package eventsrc
