package paging

import "time"

// The numbers of events in a page.
const (
	UsualCount = 500
	MaxCount   = 4096 // servers refuse more
	probeCount = 40   // 10 MiB, if the events have 256 KiB each
)

const (
	// pageBytes is how large a page should be at most.
	pageBytes = 4 << 20
	// pageTime is how long the network or the caller should need for a page that has grown.
	pageTime = time.Second
	// growth is by how many times a read may ask for more events than it has got.
	growth = 16
)

// sample is what a page says about the size of the next one.
type sample struct {
	count      int64         // how many events it has asked for
	eventBytes int64         // the average size of an event; 0 if no page has had one
	eventTime  time.Duration // what the network or the caller has needed for an event, whichever was slower
	mayGrow    bool          // it has arrived without shrinking, and long before the timeout
}

// nextCount returns the size of the next page, at most limit. Up to the usual size a page grows even if it takes longer than
// pageTime, because that may be the latency.
func (s *sample) nextCount(usual, limit int64) int64 {
	n := min(s.count, usual)
	if s.mayGrow {
		inTime := int64(pageTime / max(s.eventTime, 1))
		n = max(min(2*s.count, usual), min(growth*s.count, inTime))
	}
	return max(1, min(n, limit, pageBytes/max(s.eventBytes, 1)))
}
