// Package transfer copies streams from a source to a sink. Each of them is a server or a file, so the commands export,
// import and copy are the same code. eventsrc.CopyStreams uses it between two servers.
//
// Run works in rounds. Without Job.Stop there is only one. A round has four steps:
//
//  1. It reads the source up to its present end. That gives the state of each stream: the first and the last event that
//     can be read, the metadata, and whether the stream is deleted.
//  2. It reads the sink in the same way, and compares the events that both have. Nothing is written before this is done.
//  3. It reads the source again, and writes what the sink lacks. A stream gets its metadata first, then a filler for each
//     event that cannot be read any more, then its events. A delete comes last.
//  4. It reads what it has written, and compares each stream with the source.
//
// There is no file with the state of a run. Each append has an exact expected version and the ids of the source, and
// step 2 finds where an earlier run has stopped.
//
// Memory grows with the number of streams: each has an entry with its name and metadata. A group on $all or on a stream
// of a projection has a number for each stream. Events are held only up to windowSize.
package transfer
