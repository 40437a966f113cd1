// Package faultnet breaks connections at exact places. It wraps the dialling side of any network, in memory or TCP,
// and gives each connection the faults of a [Plan].
//
// A fault happens at a [Place]: a byte of one direction of a connection, counted from the start of the stream or of a
// frame. Frames are found by their length prefix (four bytes, little-endian). After bytes that are not a valid frame,
// only places that count from the start of the stream work. A fault happens when the byte at its place is about to
// pass, and not directly after the byte before it. For example, a cut before the first frame from the server happens
// when the server has sent its reply, so that the reply is lost.
//
// The frames of HTTP/2 without TLS are found too. They are not duplicated, and Write never waits; see [SendBuffer].
//
// This is what the two ends notice, for a place with k bytes before it:
//
//	           the receiver                          the sender                         the other direction
//	Cut        reads k bytes, then the end           (client) EPIPE                     ends, unread bytes are lost
//	Reset      at most k bytes, then ECONNRESET      ECONNRESET                         the same
//	HalfClose  reads k bytes, then the end           (client) EPIPE                     continues
//	Delay      reads byte k later                    (client) Write waits               continues
//	Stall      reads k bytes, then waits             (client) Write waits               continues
//	Swallow    reads k bytes, then waits             Write succeeds, the bytes are lost continues
//	Duplicate  reads the frame twice                 notices nothing                    continues
//	Drip       reads one byte at a time              (client) Write waits               continues
//
// The faults happen in the calls of the client. The package starts goroutines only for HTTP/2, and uses timers only in calls
// that wait. The connection of the server is not wrapped. After a cut, the server reads the end of the stream at once. Its
// writes fail when the client has closed its connection. While the direction to the server is stalled, the client's
// Write waits, as it does when the buffers of the peer are full. Swallow is a dead connection whose buffers still
// have room. Deadlines and Close end every wait.
//
// A connection works in the bubble of [testing/synctest] in which it was dialled. Over a network in memory, its times
// are exact there.
//
// Random makes a plan from a seed. Chaos tests use Seeds and Report: the environment variable SEEDS says how many
// seeds to run, and SEED runs one of them. A test that fails logs its plan, what happened, and the command that
// repeats it. Record stores the frames of a run without faults, so that a test can repeat the run with a fault at each
// [Place].
package faultnet
