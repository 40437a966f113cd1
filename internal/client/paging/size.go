package paging

import "time"

// The numbers of events in a page.
const (
	UsualCount = 500
	MaxCount   = 4096 // servers reject more
	probeCount = 40   // for events of unknown size: even at 256 KiB each, they fit the server's 10 MiB send limit
)

const (
	// pageBytes is how large a page should be at most.
	pageBytes = 4 << 20
	// pageTime is the target time for transferring or handling one page. It limits how far pages grow.
	pageTime = time.Second
	// growth is the largest factor from one page size to the next, and from events consumed to gRPC read-ahead.
	growth = 16
)

// sample holds the measurements of a page from which the size of the next page is computed.
type sample struct {
	count      int64         // how many events were requested
	eventBytes int64         // the average size of an event; 0 until we have seen an event
	eventTime  time.Duration // the fetch time per event or the caller's handling time per event, whichever is longer
	mayGrow    bool          // the next page may be larger: this one came well within the timeout, without shrinking
}

// nextCount returns how many events the next page should have, at most limit. usual is the default page size.
//
// We normally grow to no more events than we expect to fetch and handle within pageTime. But network latency alone can
// make a small page look slow. So up to the default size, that estimate never stops the count from doubling.
func (s *sample) nextCount(usual, limit int64) int64 {
	n := min(s.count, usual)
	if s.mayGrow {
		inTime := int64(pageTime / max(s.eventTime, 1))
		n = max(min(2*s.count, usual), min(growth*s.count, inTime))
	}
	return max(1, min(n, limit, pageBytes/max(s.eventBytes, 1)))
}
