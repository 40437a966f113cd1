// Package groups decides what happens to the messages of a persistent subscription group. A [Group] is a state machine
// without goroutines, clocks or I/O. Its owner calls one method at a time for each input. The group reports results
// through its Outputs, and Wants tells the owner what to read next.
//
// A group is in one of two states:
//
//	Behind  it reads the stream's history page by page, and keeps only the newest live events
//	Live    it has caught up, and live events go straight to the buffer
//
//	Behind -> Live    a page reaches a live event that was kept, or the end of the stream
//	Live -> Behind    a live event finds the buffer full; it is read later, with all events after it
//
// The group requests a page when the buffer has space for a whole batch. It checks this after each page, ack and nack,
// but not after each event that it sends, so that windows are filled in batches. It also checks on each Tick, which
// covers a case in which a real server stalls forever.
//
// A message is an event on its way to a consumer. Its states are:
//
//	buffered     queued in stream order
//	retrying     queued for redelivery, sorted by event number (see Rules.ReplaysLast), ahead of all buffered messages
//	outstanding  delivered to a consumer, where it occupies a slot, or fetched over HTTP
//	parking      being written to the parked stream
//
//	buffered, retrying -> outstanding    the strategy finds a consumer with a free slot, or it is fetched over HTTP
//	outstanding -> finished              ack, or nack with Skip or Stop
//	outstanding -> retrying              nack with Retry or Unknown, or timeout: the retry count increases;
//	                                     the consumer has disconnected: the retry count becomes 1
//	outstanding -> parking               nack with Park, or the last retry has failed
//	parking -> finished                  it was written, or six attempts have failed
//
// A message frees its slot when it becomes finished or retrying, with one exception: an ack that carries another
// subscription's ID, such as a late ack from the previous consumer, finishes the message but leaves the slot occupied
// until the current consumer acks it too. If that consumer disconnects first, the message is retried. A parked message
// that is replayed starts out as retrying.
//
// The checkpoint is one less than the lowest unfinished number, or else the highest number that was sent. Replayed
// messages do not affect it.
//
// A group on $all has the same states and messages. log.go explains how it numbers the events of the log.
package groups
