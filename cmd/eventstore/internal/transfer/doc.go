// Package transfer extends the copy of streams in package streamcopy with persistent subscription groups and export
// files. The copy, export, import and translate commands use it.
//
// Parked messages are copied (parked*.go) and the checkpoints of groups are translated (checkpoint*.go) between rounds.
// Only the creation of the groups is left for after the last round (groups*.go), so that the downtime does not depend
// on the size of the log. Memory use grows with the number of parked messages.
//
// # Stream metadata
//
// A stream's metadata is written before its first event. It is copied byte for byte, because servers also honor
// metadata that is not strict JSON, such as {"$acl":{"$r":"hr"},}. It changes only where an exact copy would harm the
// target:
//
//   - $tb is added or raised to cover hidden events. Fillers must stay hidden even if an application raises $maxCount
//     later, and so must events that expired earlier in the source.
//   - Metadata that the source ignores goes under the key ignoredMetadata, and a byte-order mark is removed, because
//     system projections skip events after either.
//   - For a soft delete, $tb has the value that the target's version uses, because servers before 4.0 have 32-bit event
//     numbers.
//   - A projection's stream gets no $tb, because its links have other numbers on the target. The projection replaces
//     that metadata with its first link, and the copy restores the ACL within 250 ms.
//
// # Order
//
// The appends are pipelined on one connection. After a kill, a lost connection or a failover, only the most recent ones
// are missing, and they are resent in order. Multi-stream appends are not used, because they add keys to event
// metadata.
//
// Pipelining is safe only if the target keeps the order of the appends, as it always does over gRPC. Over TCP, a server
// from 20.6 on does so only for administrators, and an older one only with --better-ordering, which the copy detects
// with empty appends that are rejected.
//
// A hard delete waits for the appends in flight and then takes a round trip of its own. So does a soft delete in a copy
// of one category without --follow. If an application writes to a selected stream on the target, the copy reports that
// stream, but appends that were already in flight can be stored after the application's event.
//
// # Verification
//
// The comparison shares no state with the copy. With --follow, it runs in full before the line
// "The copy has caught up". Each later round covers only what has been written to either server since, and the final
// round adds the groups. These differences are allowed:
//
//   - Events: hidden ones, and those that $maxAge removed earlier in the source. All other events must have the same
//     number, ID, type, JSON flag, data and metadata, and the stream the same last event number and kind of delete.
//   - Metadata, including the metadata of projection streams: formatting, a $tb that hides no additional event, and
//     what servers ignore.
//   - Order: a delete that comes later on the target, which results in a note.
//   - Groups: with --unordered, a group may receive handled events again. For a filtered group the start position is
//     compared, because its checkpoint advances on its own.
//   - An extra stream on the target results in a note.
//
// The command verify reads every stream on both servers. Each round of a copy reads up to 250 short streams that have
// no retention settings and the same events in both logs, and up to 250 that are deleted in both. With --unordered, the
// final round also reads the part of $all around each group's position in which the order differs.
package transfer
