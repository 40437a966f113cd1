// Package engine implements the optimistic concurrency loop of packages atomicstore, eventsrc and chief. It reads a
// stream, lets a function decide which events to add, appends them with the expected version, and retries after a
// conflict.
//
// The callers for one stream wait in a queue and are served in rounds. First, the waiting callers take turns, each
// deciding in its own goroutine on the state that the earlier ones left. Then a single append stores all their events
// or, if there are none, a read confirms that the state was current. Only then does each caller get its result. After a
// conflict, the callers return to the front of the queue; conflict.go describes which conflicts count as attempts, and
// how a slow caller is kept from holding up the others.
//
// A caller that is alone in its round also appends in its own goroutine, without any channel or timer.
//
// A Transaction decides about several streams. It takes turns in their queues too, but never shares a round.
//
// A Loader builds states and keeps them in a Cache, and package guard keeps the program from changing them. A Watermark
// records from which events a state was built. Judge decides whether a cached state or a snapshot may be used, for
// example after a reconnect, when the server may have been restored from a backup.
//
// # Terms
//
//   - A caller is one call of Engine.Do. A turn is its opportunity to decide, and an attempt is a turn with its outcome.
//   - A round is the callers that share an append. Its base is the last stored event that they build on.
//   - A stream is a full name such as account-7, and a stream key is the 7.
package engine
