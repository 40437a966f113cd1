package httpapi

import (
	"io"
	"net/http"
	"time"

	"github.com/goeventstore/eventstore/server/internal/held"
)

// The server reads and discards the unread part of a request body, but gives up at these limits. It also gives up if
// the client sends less than 64 KiB per second.
const (
	maxDropped  = 256 << 20
	dropTimeout = time.Minute
)

// bodyDropper is middleware that discards the unread part of each request body. Many clients send the whole body before
// they read the reply. If the server closed the connection first, they would see a reset instead of the reply.
type bodyDropper struct{ next http.Handler }

// ServeHTTP implements http.Handler.
func (d *bodyDropper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d.next.ServeHTTP(w, r)
	dropBody(w, r)
}

// dropBody reads and discards the rest of a request body. It skips a body that is too large, or that the client will
// only send after a 100 Continue. Calling it again for the same request does nothing.
func dropBody(w http.ResponseWriter, r *http.Request) {
	body := r.Body
	if body == http.NoBody || r.ContentLength > maxDropped || r.Header.Get("Expect") != "" {
		return
	}
	r.Body = http.NoBody

	control := http.NewResponseController(w)
	for start, dropped := time.Now(), 0; dropped < maxDropped && time.Since(start) < dropTimeout; dropped += held.Block {
		_ = control.SetReadDeadline(time.Now().Add(held.IdleAfter)) // if this fails, so does the read
		if _, err := io.CopyN(io.Discard, body, held.Block); err != nil {
			return
		}
	}
}
