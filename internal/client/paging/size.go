package paging

import "time"

// The numbers of events in a page.
const (
	UsualCount = 500
	MaxCount   = 4096 // servers reject more
	probeCount = 40   // is the page size if event sizes are unknown; 40 x 256 KiB fits a server's 10 MiB send limit
)

const (
	pageBytes = 4 << 20     // how large a page should be at most
	pageTime  = time.Second // the target time for transferring or handling one page, which limits how far pages grow
	// growth is the largest factor by which a page may exceed the previous page. Over gRPC, we also prefetch at most
	// this many events for each event that the caller has consumed.
	growth = 16
)

// sample holds the measurements of a page from which the size of the next page is computed.
type sample struct {
	count      int64         // how many events were requested
	eventBytes int64         // the average size of an event; 0 until we have seen an event
	eventTime  time.Duration // is the longer of the times that it took to fetch and to handle one event
	mayGrow    bool          // this page arrived quickly and wasn't retried at a smaller size, so the next may grow
}

// nextCount returns how many events to request for the next page, at most limit. If s.mayGrow is set, it aims for as
// many as we can fetch and handle in pageTime. Otherwise the result is at most usual, the default page size.
func (s *sample) nextCount(usual, limit int64) int64 {
	n := min(s.count, usual)
	if s.mayGrow {
		inTime := int64(pageTime / max(s.eventTime, 1))
		// Latency makes a small page look slow per event, which would keep it small. Let it double up to the default
		// size.
		n = max(min(2*s.count, usual), min(growth*s.count, inTime))
	}
	return max(1, min(n, limit, pageBytes/max(s.eventBytes, 1)))
}
