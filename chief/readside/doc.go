// Package readside delivers the events of all entities of a chief service to read handlers, typically to keep the
// tables of a database up to date. It implements the read sides of Chief of State, so existing read handlers work
// unchanged.
//
//	sides, err := readside.New(client, readside.Config{
//		Service: "bank", // as in chief.Config
//		Sides:   []readside.Side{{ID: "accounts", Handler: updateAccounts}},
//	})
//	if err != nil {
//		return err
//	}
//	sides.Register(grpcServer) // optional: lets "chief readside" manage them
//	return sides.Run(ctx)
//
// A [Handler] is a Go function. [RemoteHandler] and [chief.HTTPReader] return one that calls another program over gRPC
// or HTTP, and chieftyped.NewReadHandler returns one that decodes events and states into your own message types.
//
// A handler receives every event at least once, along with the resulting state. The events of each entity arrive in
// order, but some are redelivered after a crash. A new read side starts at the first event. [Policy] decides what
// happens when a handler rejects an event, and [ReadSides] has methods to pause, resume and restart read sides.
//
// Read sides follow $all, so the client needs permission to read it, which only administrators have by default.
//
// # Shards
//
// Entities are divided into shards by ID (see [ShardOf]). Each shard of a read side handles one event at a time and has
// its own checkpoint. You can run any number of processes with the same configuration, and they divide the shards among
// themselves. When a process shuts down, the others take over its shards immediately. After a crash they first wait for
// Config.LeaseTTL, unless Config.Exclusive says that there is only one process.
//
// The shards of a process share one subscription for live events, and a cache of the last 32 MiB of stored events that
// they have read. A shard that is further behind reads its events separately, so that it does not slow down the others.
//
// A change of Config.Shards takes effect once no process with the old number is left. The new shards start where the
// slowest old shard was, so some events are redelivered.
//
// # Compaction
//
// From a read side's first [ReadSides.Run] until [ReadSides.Forget], the compaction of chief.Config.KeepEvents removes
// no event that the read side has not handled, whether or not a process is running it.
package readside
