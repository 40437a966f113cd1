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

// readBody reads the body of the request, which may have limit bytes. Its memory counts until the request is served.
func (c *call) readBody(limit int64) ([]byte, *response) {
	tooLarge := &response{status: http.StatusRequestEntityTooLarge}
	if c.ContentLength > limit {
		return nil, tooLarge
	}
	c.Header.Del("Expect") // the client sends the body from now on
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

// readBlocks appends the rest of a large body to its first block. It stops after more than limit bytes.
func (c *call) readBlocks(b []byte, limit int64) ([]byte, error) {
	b = slices.Grow(b, int(max(c.ContentLength-int64(len(b)), 0))+held.Block)
	for int64(len(b)) <= limit {
		b = slices.Grow(b, held.Block)
		n, err := io.ReadFull(c.Body, b[len(b):len(b)+held.Block])
		b = b[:len(b)+n]
		switch err {
		case nil:
			c.received.Advance()
		case io.EOF, io.ErrUnexpectedEOF:
			c.received.Received()
			return b, nil
		default:
			return nil, err
		}
	}
	return b, nil
}

// reasonNoMemory refuses a request while other clients do not send or read theirs.
const reasonNoMemory = "Too many large requests and replies are in progress. Try again later."

// writeBody sends the body of a reply. It returns false if there is no memory for it, and nothing was sent.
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

// maxBuilding bounds how many pages are read and encoded at once. None of them waits for a client.
const maxBuilding = 4

// build waits until the server can build a page. The caller calls done when the page is built.
func (c *call) build() (done func()) {
	c.building <- struct{}{}
	return func() { <-c.building }
}
