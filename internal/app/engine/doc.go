// Package engine reads a stream, lets a function decide which events to add, appends them with the expected version, and
// begins again after a conflict. Packages atomicstore, eventsrc and chief use it.
//
// The callers for one stream wait in a queue, and are served in rounds:
//
//  1. The callers that wait have the turn, one after the other. Each decides in its own goroutine, on the state that the
//     earlier ones leave.
//  2. One append stores all their events. Without events, a read shows whether the state was the newest one.
//  3. Then each caller gets its result. After a conflict they return to the front of the queue. conflict.go says
//     which conflicts count as attempts, and how a slow caller is kept from holding up the others.
//
// A caller that is alone in its round also appends in its own goroutine, and needs no channel and no timer.
//
// A Transaction decides about several streams. It takes turns in their queues too, but shares no round.
//
// The packages keep states in a Cache. A Mark says from which events a state was computed, and on which connection the
// stream was seen to have them. After a reconnect the server may have restored a backup, so the mark is checked again.
package engine
