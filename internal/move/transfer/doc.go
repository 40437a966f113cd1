// Package transfer copies streams and persistent subscription groups from a [Source] to a [Sink]. Either can be a server
// or a file, so the export, import and copy commands share this code, as does eventsrc.CopyStreams. Package scope decides
// what happens to each stream.
//
// [Run] works in rounds, and makes only one unless Job.Stop is set. Each round has five steps:
//
//  1. Read the source's log up to its current end, then query each changed stream for its first and last readable
//     event, its metadata, and whether it is deleted (server_source*.go).
//  2. Read the sink, and compare the events that both sides have, including their order (compare.go, check.go, order.go).
//  3. Find out what the sink would reject or expose (server_sink_check.go, access.go, groups_check.go). Nothing has been
//     written at this point, and a dry run ends here.
//  4. Write each stream's metadata, and a filler for each event that is no longer readable. Then read the source again,
//     and write the missing events and deletes in order (pipeline.go).
//  5. Read back what was written, and compare each stream with the source. Job.Verify can add an independent check.
//
// Parked messages are copied (parked*.go) and group positions are translated (checkpoint*.go) between rounds. Only the
// creation of the groups is left for after the last round (groups*.go), so that the downtime does not depend on the size
// of the log.
//
// A run needs no state file, because every append has an exact expected version and the source's event IDs, and step 2
// finds where an earlier run stopped.
//
// Memory use grows with the number of streams and parked messages. At most windowSize bytes of events are buffered.
package transfer
