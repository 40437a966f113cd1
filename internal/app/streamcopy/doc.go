// Package streamcopy copies streams from a [Source] to a [Sink]. It has both for servers, which is all that
// eventsrc.CopyStreams needs. Package transfer adds groups and files for the CLI, and most exported names are for that
// package, whose tests cover the rules that a server and a file have in common.
// Package scope decides what happens to each stream.
//
// [Plan.Run] works in rounds, and makes only one unless Options.Stop is set. Each round has five steps:
//
//  1. Read the source's log up to its current end, then query each changed stream for its first and last readable
//     event, its metadata, and whether it is deleted (server_source*.go).
//  2. Read the sink, and compare the events that both sides have, including their order (compare.go, check.go,
//     order.go).
//  3. Find out what the sink would reject or expose (server_sink_check.go, access.go). Nothing has been
//     written at this point, and a dry run ends here.
//  4. Write each stream's metadata, and a filler for each event that is no longer readable. Then read the source again,
//     and write the missing events and deletes in order (pipeline.go, chain.go).
//  5. Read back what was written, and compare each stream with the source. Options.Verify can add an independent check.
//
// A run needs no state file, because every append has an exact expected version and the source's event IDs, and step 2
// finds where an earlier run stopped.
//
// Memory use grows with the number of streams. At most windowSize bytes of events are buffered.
package streamcopy
