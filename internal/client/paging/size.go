package paging

import "time"

// The numbers of events in a page.
const (
	UsualCount = 500
	MaxCount   = 4096 // servers reject more
	probeCount = 40   // for events of unknown size: even at 256 KiB each, they fit the server's 10 MiB send limit
)

const (
	pageBytes = 4 << 20     // how large a page should be at most
	pageTime  = time.Second // the target time for transferring or handling one page, which limits how far pages grow
	// growth limits a page to 16 times the previous page, and prefetching over gRPC to 16 events per handled event.
	growth = 16
)

// sample holds the measurements of a page from which the size of the next page is computed.
type sample struct {
	count      int64         // how many events were requested
	eventBytes int64         // the average size of an event; 0 until we have seen an event
	eventTime  time.Duration // the fetch time per event or the caller's handling time per event, whichever is longer
	mayGrow    bool          // this page arrived quickly and wasn't retried at a smaller size, so the next may grow
}

// nextCount returns how many events to request for the next page, at most limit. While reads go well, it aims for as
// many as we can fetch and handle in pageTime. The first argument is the default page size.
func (s *sample) nextCount(usual, limit int64) int64 {
	n := min(s.count, usual)
	if s.mayGrow {
		inTime := int64(pageTime / max(s.eventTime, 1))
		// A small page's time can be mostly network latency, so always allow doubling up to the default size.
		n = max(min(2*s.count, usual), min(growth*s.count, inTime))
	}
	return max(1, min(n, limit, pageBytes/max(s.eventBytes, 1)))
}
