// Package readside sends the events of all entities of a chief service to read handlers, for example to fill the tables of a
// database. It does what the read sides of Chief of State do, and read handlers for it need no change.
//
//	client, err := eventstore.Connect(ctx, "kurrentdb://admin:changeit@host:2113")
//	...
//	sides, err := readside.New(client, readside.Config{
//		Service: "bank", // as in chief.Config
//		Sides: []readside.Side{{ID: "accounts", Handler: func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
//			event, err := r.GetEvent().UnmarshalNew()
//			...
//		}}},
//	})
//	...
//	sides.Register(grpcServer) // for the commands chief readside ...
//	return sides.Run(ctx)
//
// RemoteHandler calls a read handler over gRPC, and chief.HTTPReader over HTTP. NewReadHandler of package chieftyped returns one
// that gets the types of the application.
//
// A read handler gets each event at least once, with the state after it. The events of an entity come in order. After a
// crash, the handler gets some events again.
//
// # Shards
//
// The entities are split into shards by their ids. Each shard of a read side handles one event after the other, and has its
// own checkpoint. Start any number of processes with the same configuration: they share the shards of each read side. When
// a process stops, the others continue its shards at once. When it crashes, they do so after Config.LeaseTTL.
// A process that is certain to be the only one need not wait: see Config.Exclusive.
//
// The shards of a process share one subscription for new events, and the last 32 MiB of stored events that they have read. A
// shard that is further behind reads its events itself, so that it holds up no other.
//
// A new read side begins with the first event. If Config.Shards changes, the new shards begin where the slowest old one
// was, so that handlers get some events again. This happens as soon as no process with the old number is left.
//
// # States of a shard
//
//	waiting   no process works on it: the processes have just started, or one of them was lost
//	running   a process sends the events to the handler
//	retrying  the handler fails, and gets the same event again after a wait
//	paused    Pause was called, or the read side is new and has Side.StartPaused
//	stopped   the handler has refused an event as often as Side.OnFailure allows
//
//	waiting            -> running   a process has the lease of the shard
//	running            -> retrying  the handler has failed
//	retrying           -> running   the handler has succeeded, or the event is skipped
//	running, retrying  -> waiting   the process has stopped, or has lost the lease
//	retrying           -> stopped   see Side.OnFailure
//	retrying           -> waiting   Resume, so that the handler gets the event again at once
//	all                -> paused    Pause
//	paused, stopped    -> waiting   Resume, and Skip if the shard is stopped
//	all but paused     -> waiting   Restart
//
// All processes read the same list of paused and stopped shards every second. It is the last event of the stream
// <service>~readsides. The other streams that the package writes begin with <service>~readside as well.
//
// # Compaction
//
// A read side is in that list from its first Run until Forget. For this time, chief.Config.KeepEvents removes no event that the read
// side has not handled, whether or not a process runs it.
//
// # Rights
//
// The client needs the right to read $all. By default, only administrators have it.
package readside
