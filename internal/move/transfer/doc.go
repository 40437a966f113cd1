// Package transfer copies streams and groups from a source to a sink. Each of them is a server or a file, so the commands
// export, import and copy are the same code. eventsrc.CopyStreams uses it between two servers. Package scope says what
// becomes of each stream.
//
// Run works in rounds. Without Job.Stop there is only one. A round has five steps:
//
//  1. It reads the source up to its present end, and asks it what each changed stream shows (server_source*.go). That gives
//     the first and the last event that can be read, the metadata, and whether the stream is deleted.
//  2. It reads the sink, and compares the events that both have, and their order (compare.go, check.go, order.go).
//  3. It finds out what the sink would refuse or expose (server_sink_check.go, access.go, groups_check.go). Nothing is
//     written before this is done, and a dry run ends here.
//  4. It writes the metadata of each stream, and a filler for each event that cannot be read any more. Then it reads the
//     source again, and writes the missing events and deletes in their order (pipeline.go).
//  5. It reads what it has written, and compares each stream with the source. Job.Verify can add an independent check.
//
// Between the rounds it copies parked messages (parked*.go) and translates the positions of groups (checkpoint*.go). After the
// last one it only has to create the groups (groups*.go), so the downtime does not depend on the size of the log.
//
// There is no file with the state of a run. Each append has an exact expected version and the ids of the source, and
// step 2 finds where an earlier run has stopped.
//
// Memory grows with the number of streams and of parked messages. Events are held only up to windowSize.
package transfer
