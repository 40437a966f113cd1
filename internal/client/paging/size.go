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
	// growth limits how fast a read speeds up. A page has at most this many times the events of the previous page. Over
	// gRPC, we prefetch at most this many times the events consumed so far.
	growth = 16
)

// sample holds the measurements of a page from which the size of the next page is computed.
type sample struct {
	count      int64         // how many events were requested
	eventBytes int64         // the average size of an event; 0 until we have seen an event
	eventTime  time.Duration // time per event to fetch the page or to handle it, whichever was slower
	mayGrow    bool          // this page arrived quickly and wasn't retried at a smaller size, so the next may grow
}

// nextCount returns how many events to request for the next page, at most limit. While pages arrive quickly, it grows
// them until each takes about pageTime. Otherwise it returns no more than usual, the default page size.
func (s *sample) nextCount(usual, limit int64) int64 {
	n := min(s.count, usual)
	if s.mayGrow {
		inTime := int64(pageTime / max(s.eventTime, 1))
		// Always let a small page double, up to the default size. Its time is mostly network latency, so going by time
		// alone could keep it small forever.
		n = max(min(2*s.count, usual), min(growth*s.count, inTime))
	}
	return max(1, min(n, limit, pageBytes/max(s.eventBytes, 1)))
}
