// Package typed turns events into Go values and back.
//
// A Registry has the Go types of the events of a program, and the name of the event type for each:
//
//	var accountEvents = typed.NewRegistry[AccountEvent](
//		typed.JSON[Opened]("account-opened"),
//		typed.JSON[Deposited]("money-deposited"),
//	)
//
//	_, err := client.Append(ctx, "account-7", eventstore.NoStream, accountEvents.Encode(Opened{Owner: "Ann"}))
//
// Events decodes the events of a read, a subscription or a fan-out consumer. Handler, BatchHandler and TxHandler make
// handlers for package listener, and Handler also for RunEvents of package persistent. All of them give the program an
// Event with its Value.
//
// # Types that change
//
// The name of the event type is stored with each event, and is its version. A field that is added later is zero in old
// events. For any other change, give the type a new name, and convert the old events with Formerly. The stored events
// do not change.
//
// # Events that cannot be decoded
//
// An event of an unknown type, or with data that are not valid, gives an error. Registry.Skip skips such events
// instead, and Registry.Keep returns them without a value. Links to deleted events are always skipped. So are events
// whose types begin with $, such as those of the server, unless the type is registered.
//
// # Metadata
//
// NewEvents.With adds a value to the metadata, and Metadata reads it. NewEvents.CausedBy stores which event was the
// cause, with the keys $causationId and $correlationId. With Registry.MetadataFromContext, new events get their cause, the
// trace and your own values from the context.
//
// # Personal data
//
// Registry.Personal encrypts fields with the tag personal, with a key for each person. When the key is erased, the data
// are gone from all events.
package typed
