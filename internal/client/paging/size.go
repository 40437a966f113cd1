package paging

import "time"

// The numbers of events in a page.
const (
	UsualCount = 500
	MaxCount   = 4096 // servers reject more
	probeCount = 40   // page size if the event size is unknown; 40 events of 256 KiB make 10 MiB
)

const (
	// pageBytes is how large a page should be at most.
	pageBytes = 4 << 20
	// pageTime is the target time for transferring or handling one page. It limits how far pages grow.
	pageTime = time.Second
	// growth limits how fast a read speeds up: it requests at most this many times the events that it has received.
	growth = 16
)

// sample holds the measurements of a page from which the size of the next page is computed.
type sample struct {
	count      int64         // how many events were requested
	eventBytes int64         // the average size of an event; 0 if no page has had one
	eventTime  time.Duration // the time per event to fetch the page or to handle it, whichever was longer
	mayGrow    bool          // the page came long before the timeout, and needed no retry with fewer events
}

// nextCount returns how many events the next page should have, at most limit. usual is the default page size.
//
// Normally a page grows only as far as we expect to fetch and handle it within pageTime. But a slower page may still
// double, up to the default size, because a small page may be slow only due to network latency.
func (s *sample) nextCount(usual, limit int64) int64 {
	n := min(s.count, usual)
	if s.mayGrow {
		inTime := int64(pageTime / max(s.eventTime, 1))
		n = max(min(2*s.count, usual), min(growth*s.count, inTime))
	}
	return max(1, min(n, limit, pageBytes/max(s.eventBytes, 1)))
}
