package httpapi

import (
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/server/internal/held"
)

// readBody reads a request body of at most limit bytes, or returns the error response to send. A large body counts
// against the server's memory limit until the handler returns.
func (c *call) readBody(limit int64) ([]byte, *response) {
	tooLarge := &response{status: http.StatusRequestEntityTooLarge}
	if c.ContentLength > limit {
		return nil, tooLarge
	}

	c.Header.Del("Expect") // the read below sends 100 Continue, so the client is no longer waiting for it
	b, err := io.ReadAll(io.LimitReader(c.Body, min(limit+1, held.Block)))
	if err == nil && len(b) == held.Block {
		size := c.ContentLength
		if size < 0 {
			size = limit
		}

		var ok bool
		c.received, ok = c.memory.BeginWithin(c.Context().Done(), size, func() { _ = c.control.SetReadDeadline(time.Now()) })
		if !ok {
			return nil, &response{status: http.StatusServiceUnavailable, reason: reasonNoMemory}
		}

		b, err = c.readBlocks(b, limit)
	}

	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, &response{status: http.StatusRequestTimeout}
	case err != nil:
		return nil, &response{status: http.StatusBadRequest}
	case int64(len(b)) > limit:
		return nil, tooLarge
	}
	return b, nil
}

// readBlocks reads the rest of a large request body and appends it to b. It stops early once b exceeds limit bytes.
func (c *call) readBlocks(b []byte, limit int64) ([]byte, error) {
	b = slices.Grow(b, int(max(c.ContentLength-int64(len(b)), 0))+held.Block)
	for int64(len(b)) <= limit {
		// io.ReadFull does not work here. It reports a short last block as io.ErrUnexpectedEOF, which is also the error
		// of a truncated body.
		restOfBlock := held.Block - len(b)%held.Block
		b = slices.Grow(b, restOfBlock)
		n, err := c.Body.Read(b[len(b) : len(b)+restOfBlock])
		b = b[:len(b)+n]
		switch {
		case err == io.EOF:
			c.received.Received()
			return b, nil
		case err != nil:
			return nil, err
		case n == restOfBlock:
			c.received.Advance()
		}
	}
	return b, nil
}

// reasonNoMemory is the error text sent when other clients' large transfers have used up the memory limit.
const reasonNoMemory = "Too many large requests and replies are in progress. Try again later."

// writeBody sends the status and body of a reply. If the body does not fit within the server's memory limit, it sends
// nothing and returns false.
func (a *api) writeBody(w http.ResponseWriter, status int, body []byte) bool {
	if len(body) <= held.Block {
		w.WriteHeader(status)
		_, _ = w.Write(body)
		return true
	}

	control := http.NewResponseController(w)
	t, ok := a.memory.Begin(int64(len(body)), func() { _ = control.SetWriteDeadline(time.Now()) })
	if !ok {
		return false
	}
	defer t.End()

	w.WriteHeader(status)
	for block := range slices.Chunk(body, held.Block) {
		if _, err := w.Write(block); err != nil {
			return true
		}
		t.Advance()
	}
	return true
}

// maxBuilding limits how many pages of events are read and encoded at once. Building a page never waits on a client, so
// a slow client cannot hold up other requests.
const maxBuilding = 4

// acquireBuildSlot blocks until the server has a free slot for building a page of events. Call done to release the
// slot.
func (c *call) acquireBuildSlot() (done func()) {
	c.buildSlots <- struct{}{}
	return func() { <-c.buildSlots }
}
