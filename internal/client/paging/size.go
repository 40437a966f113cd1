package paging

import "time"

// The numbers of events in a page.
const (
	UsualCount = 500
	MaxCount   = 4096 // servers reject more
	probeCount = 40   // for events of unknown size: 10 MiB if they have 256 KiB each
)

const (
	// pageBytes is how large a page should be at most.
	pageBytes = 4 << 20
	// pageTime is how long the network or the caller should need for a page that has grown.
	pageTime = time.Second
	// growth is the largest factor by which a read may ask for more events than it has received.
	growth = 16
)

// sample holds the measurements of a page from which the size of the next page is computed.
type sample struct {
	count      int64         // how many events were requested
	eventBytes int64         // the average size of an event; 0 if no page has had one
	eventTime  time.Duration // the time per event of the network or the caller, whichever was slower
	mayGrow    bool          // the page arrived without shrinking, and long before the timeout
}

// nextCount returns how many events the next page should have, at most limit. Up to the usual size, pages grow even if
// they take longer than pageTime, because the cause may be latency and not their size.
func (s *sample) nextCount(usual, limit int64) int64 {
	n := min(s.count, usual)
	if s.mayGrow {
		inTime := int64(pageTime / max(s.eventTime, 1))
		n = max(min(2*s.count, usual), min(growth*s.count, inTime))
	}
	return max(1, min(n, limit, pageBytes/max(s.eventBytes, 1)))
}
