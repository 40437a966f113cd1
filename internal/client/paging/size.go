package paging

import "time"

// The numbers of events in a page.
const (
	UsualCount = 500
	MaxCount   = 4096 // servers refuse more
	probeCount = 40   // 10 MiB, if the events have 256 KiB each
)

const (
	// pageBytes is how large a page should be at most. Two such pages leave room for other replies on a TCP connection.
	pageBytes = 4 << 20
	// assumedEventBytes is the size of an event until a page shows it.
	assumedEventBytes = 1 << 10
	// pageTime is how long the network or the caller should need for a page that has grown.
	pageTime = time.Second
	// slowTime is the time for a page from which a caller gains nothing from a call that runs ahead.
	slowTime = 2 * time.Second
	// aheadFactor is by how many times the events that the caller has taken a gRPC call may run ahead.
	aheadFactor = 16
)

// After returns the size of the next page in a storage other than a server. count is that of the last page, and advised is its
// NextCount, or 0.
func After(count, advised int) int {
	if count = min(2*count, MaxCount); advised > 0 {
		return min(count, advised)
	}
	return count
}

// sizer computes the size of the next page from the earlier ones.
type sizer struct {
	usual int32
	fixed bool // the caller has chosen usual
	probe bool // the page is small while eventBytes is not known

	eventBytes int64         // 0 if not known
	limit      int32         // after a page that was too large. It doubles with each small page; 0 for none
	search     int32         // how many events the next page must compare with a filter
	arrival    time.Duration // how long the last page took to arrive, for each event
	handling   time.Duration // how long the caller took for the page before it, for each event
	taken      int64         // events since the caller was last slow
	fits       bool          // the last page could have been twice as large
	isLarge    bool          // it had more than pageBytes
}

// count returns the size of the next page. It is larger than usual only with grow.
func (s *sizer) count(grow bool) int32 {
	n := int64(max(s.usual, s.search))
	if grow && !s.fixed && s.eventBytes > 0 {
		n = max(n, min(MaxCount, int64(pageTime/max(s.arrival, s.handling, 1))))
	}
	switch {
	case s.eventBytes > 0:
		n = min(n, max(1, pageBytes/s.eventBytes))
	case s.probe:
		n = min(n, probeCount)
	}
	if s.limit > 0 {
		n = min(n, int64(s.limit))
	}
	return int32(n)
}

// bytes returns the expected size of a page.
func (s *sizer) bytes(count int32) int64 { return int64(count) * s.eventBytes }

// arrived is called with a page that has so many events and bytes. timeout is that of a request.
func (s *sizer) arrived(q *request, events, bytes int, took, timeout time.Duration) {
	s.arrival = took / time.Duration(q.count())
	s.isLarge = bytes > pageBytes
	s.fits = !q.hasShrunk() && bytes <= pageBytes/2 && took <= timeout/4
	if events > 0 && (s.eventBytes == 0 || bytes > pageBytes || bytes <= pageBytes/2) { // otherwise the size of the page is right
		s.eventBytes = max(1, int64(bytes/events))
	}
	switch {
	case s.isLarge && s.fixed: // eventBytes limits the next page
		s.limit = 0
	case s.isLarge: // a few small events must not make the pages as large as before
		s.limit = s.count(false)
	case q.hasShrunk():
		s.limit = q.count()
	case s.fits && s.limit > 0:
		if s.limit *= 2; s.limit >= MaxCount || s.fixed && s.limit >= s.usual {
			s.limit = 0
		}
	}
}

// handled is called when the caller has finished a page of so many events.
func (s *sizer) handled(count int32, took time.Duration) {
	s.handling = took / time.Duration(count)
	if s.taken += int64(count); took > slowTime {
		s.taken = 0
	}
}

// nextCount is count for a caller that chooses the size of each page.
func (s *sizer) nextCount() int32 {
	switch {
	case s.isLarge, s.limit > 0:
		return min(s.count(false), s.usual)
	case s.fits:
		return min(2*s.usual, MaxCount)
	}
	return s.usual
}
