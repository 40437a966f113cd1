// Package paging decides how a read is split into requests: how many events a page holds, how it shrinks after a
// failure, and how much is read ahead. Every read of the client goes through a Reader. The root package decodes the
// replies and tells the Reader where the next page begins.
//
// # Page size
//
// A page has 500 events, or as many as fit into 4 MiB. Over TCP, the first page of an unknown category has 40, because a
// server closes the connection if a reply is too large. Later pages grow to 4,096 events, as long as neither the network nor
// the caller needs more than a second for one. A page size that the caller has set never grows.
//
// After a page that was too large or too slow, the count drops, and doubles again with each small page.
//
// # Read-ahead
//
// From its second page on, a Reader requests the next page before it returns the current one. A caller that stops within
// the first page causes a single request.
//
// Over TCP, a long forward read of a stream keeps three pages in flight. The Reader has to guess where the later ones
// start, and stops guessing after a wrong guess. In $all it cannot guess, because only a page tells where the next one
// begins.
//
// Over gRPC, the bridge keeps its call open between pages. The call may run ahead by 16 times the number of events that
// the caller has consumed, so that a reader that stops early wastes little. The count is reset when the caller takes
// more than two seconds for a page.
//
// # Memory
//
// A Reader can always hold one page of the usual size. Larger pages and read-ahead draw on a budget of 32 MiB that all
// readers of a client share. Over TCP, readers also wait while 8 MiB of pages are in flight. Page sizes are estimated
// from the events of earlier pages.
package paging
