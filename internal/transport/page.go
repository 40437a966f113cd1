package transport

// page has the additional fields of a call that reads a page of events.
type page struct {
	count    *int32 // the field of the request with the number of events
	buffer   []byte // optional memory for the body of the reply
	timeouts int    // attempts that timed out while much data arrived; see conn.SlowError
	losses   int    // attempts that ended with the connection, before the reply began to arrive
	wanted   int32  // the number of events before it was halved because of these; 0 if it was not
	cleared  bool   // the page is not the cause of lost connections
}

// Page says that the request is for a page of events. If the page is larger than a frame may be, or does not arrive in
// time, the call is repeated with half of count. buffer is optional memory for the body of the reply. The caller must
// not use either before the call is settled.
func (c *Call) Page(count *int32, buffer []byte) { c.page.count, c.page.buffer = count, buffer }

// halvePage halves the number of events for the next attempt. It returns false if the call does not read a page, or if
// the page has only one event.
func (c *Call) halvePage() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.abandoned || c.page.count == nil || *c.page.count <= 1 {
		return false
	}
	*c.page.count /= 2
	return true
}

// suspectPage is called when the connection was lost before the first byte of a page. After the second time it halves the
// page, which may be the cause.
func (c *Call) suspectPage() {
	if c.page.losses++; c.page.losses < 2 || c.page.cleared {
		return
	}
	c.mu.Lock()
	if !c.abandoned && c.page.count != nil && c.page.wanted == 0 {
		c.page.wanted = *c.page.count
	}
	c.mu.Unlock()
	c.halvePage()
}

// clearPage is called with the size of a page. It returns true if the page was halved although it was not the cause of
// the lost connections. Then the whole page must be requested again, because the caller wants so many events.
func (c *Call) clearPage(size int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	wanted := c.page.wanted
	if c.abandoned || wanted == 0 || int64(size)*int64(wanted) > PageBytes*int64(*c.page.count) {
		return false
	}
	*c.page.count, c.page.wanted, c.page.cleared = wanted, 0, true
	return true
}

// PageBytes is how large a page of events should be at most. Servers close a connection when a reply is due while more
// than 10 MiB wait to be sent on it. Two pages of this size leave room for other replies.
const PageBytes = 4 << 20

// shrinkPage is halvePage for a page that had size bytes. It leaves as many events as PageBytes has room for, but at
// most half of them.
func (c *Call) shrinkPage(size int) {
	if !c.halvePage() || size <= 2*PageBytes {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	*c.page.count = max(1, int32(int64(*c.page.count)*2*PageBytes/int64(size)))
}
