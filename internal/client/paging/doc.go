// Package paging decides how a read is split into requests. Every read of the client goes through a Reader. The root
// package decodes the replies and tells the Reader where the next page begins.
//
// # States
//
//	short  the caller may stop at any time: pages have at most the usual 500 events, and nothing is read ahead
//	long   pages grow, and the next one is requested while the caller handles the current one. Over gRPC, the
//	       bridge also keeps its call open, and lets it run ahead by 16 times the events that the caller has taken
//
// A read becomes long when the caller has taken a usual page, or at once with Query.ToEnd. It becomes short again when
// the caller needs more than two seconds for a page.
//
// # Page size
//
// One rule, sample.nextCount, derives each size from the page before: up to 16 times as many events, as long as they
// take at most a second and 4 MiB and fit into the window. The first page goes by the last read of the same category.
// Over TCP it has 40 events if there was none. A request that fails because of its size is repeated with fewer events.
//
// # Budgets
//
//	memory  32 MiB for the pages that have grown or are read ahead, until the caller is done with them. Without it, a
//	        reader continues with one usual page at a time
//	window  8 MiB for the pages that are on their way over TCP, because a server closes the connection when 10 MiB wait
//	        to be sent. Readers wait for it, except for first pages that are expected to be small
//
// All readers of a client share both. Events can become larger at any time, so the window counts each one as at least
// 4 KiB, and as four times more after each connection that was lost with such pages on their way.
package paging
