// Package transfer extends the copy of streams in package streamcopy with persistent subscription groups and export files.
// The copy, export, import and translate commands use it.
//
// Parked messages are copied (parked*.go) and the checkpoints of groups are translated (checkpoint*.go) between rounds. Only
// the creation of the groups is left for after the last round (groups*.go), so that the downtime does not depend on the size
// of the log. Memory use grows with the number of parked messages.
package transfer
