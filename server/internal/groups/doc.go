// Package groups decides what happens to the messages of a persistent subscription group. A Group is a state machine
// without goroutines, clocks or I/O. Its owner calls a method for each thing that happens, one at a time. The group
// reports through its Outputs, and with Wants it says what to read.
//
// A group is in one of two states:
//
//	Behind  it reads the history of its stream page by page; only the newest live events are kept beside it
//	Live    it has read everything; live events go to the buffer at once
//
//	Behind -> Live    a page reaches a live event that was kept, or the end of the stream
//	Live -> Behind    a live event finds the buffer full; it is read later, with all events after it
//
// The group wants a page when the buffer has room for a whole batch. It checks this after each page, ack and nak, but
// not after each event that it sends, so that windows are filled in batches. It also checks at each Tick, for a case in
// which a real server waits for ever.
//
// A message is an event on its way to a consumer. Its states are:
//
//	buffered     waits in the order of the stream
//	retrying     waits to be sent again, in the order of the numbers of its subjects, before all buffered messages
//	outstanding  is with a consumer and uses one of its slots, or was taken by HTTP
//	parking      is being written to the parked stream
//
//	buffered, retrying -> outstanding    the strategy finds a consumer with a free slot, or the message is taken by HTTP
//	outstanding -> finished              ack, nak with Skip or Stop
//	outstanding -> retrying              nak with Retry or Unknown, or timeout: the number of retries goes up;
//	                                     the consumer has disconnected: the number of retries becomes 1
//	outstanding -> parking               nak with Park, or the last retry has failed
//	parking -> finished                  it was written, or six attempts have failed
//
// The slot of a message becomes free when the message is finished or retrying. There is an exception: an ack with the
// id of another subscription, for example a late one of the previous consumer, finishes the message but keeps the slot
// in use. The slot becomes free when the right consumer acks the message too. If that consumer disconnects first, the
// message is retried. A parked message that is replayed starts as retrying.
//
// The checkpoint is one less than the lowest number that is not finished, or the highest number that was sent. Replayed
// messages do not count for it.
//
// A group on $all has the same states and messages. log.go says how it numbers the events of the log.
package groups
