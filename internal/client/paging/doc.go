// Package paging decides how a read is split into requests: how many events a page has, how it shrinks after a failure, and
// how much is read ahead. Every read of the client goes through a Reader. The root package decodes the replies, and tells
// the Reader where the next page begins.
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
// Over TCP, a long forward read of a stream has three pages on their way. The start of the later ones is a guess, and the
// Reader stops guessing after a wrong one. In $all, only a page says where the next one begins.
//
// Over gRPC, the bridge keeps its call open between pages. The call may run ahead by 16 times the events that the caller has
// taken, so a reader that stops early wastes little. A caller that needs more than two seconds for a page starts at zero
// again.
//
// # Memory
//
// A Reader can always have one page of the usual size. Larger pages and those that are read ahead come from a budget of
// 32 MiB, which all readers of a client share. Over TCP, readers also wait while 8 MiB of pages are on their way. These limits
// are computed from the events of earlier pages.
package paging
