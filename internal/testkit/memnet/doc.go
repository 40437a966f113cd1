// Package memnet is a network in memory that behaves like TCP. It has listeners, dials and buffered connections, but
// no sockets.
//
// It differs from [net.Pipe], whose Write returns only when the peer has read every byte. On such a pipe no bytes are
// ever in flight, so tests cannot reach the states in which network code often fails: bytes that were sent and never
// read, a request that is lost after a successful Write, a close or a reset before the peer has read everything, a
// slow reader, or two ends that write at the same time before either reads. Here each direction has a buffer of
// limited size, as in a kernel.
//
// It works in a bubble of [testing/synctest]. It starts no goroutines, and virtual time advances while a Read, Write,
// Accept or Dial is blocked. A connection and a listener must be used in the bubble in which they were made. Several
// bubbles can share a Network.
//
// As with TCP, a connection does not keep the boundaries of messages, and errors are [*net.OpError] values with the
// errors of a kernel. Unlike with TCP, everything happens at once: bytes are at the other end when Write returns, and
// a write to a closed peer fails immediately.
package memnet
