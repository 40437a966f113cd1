// Package core is the server without its network layer: the log, its single writer goroutine, and readers.
//
// Every change to the log is a [Request], submitted through [Node.Submit] or a helper such as [Node.Write]. The writer
// takes the queued requests, validates each against the log and commits them together. It then tells the
// [Node.OnCommit] callbacks which streams have new events, and replies to each request.
//
// A [View] is a snapshot of the log. A [Reader] is a view on behalf of one user, which checks permissions, resolves
// links and builds pages. Neither waits for the writer.
//
// In a cluster, the leader's writer proposes its staged records to the other nodes and commits them once a majority has
// them (replication.go). The writers of the other nodes forward requests to the leader (forward.go).
package core
