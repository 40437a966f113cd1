package httpapi

import (
	"io"
	"net/http"
	"time"

	"github.com/goeventstore/eventstore/server/internal/held"
)

// Limits of bodies that nobody wants. A client also has to send 64 KiB in each second (held.IdleAfter).
const (
	maxDropped   = 256 << 20
	dropDeadline = time.Minute
)

// bodyDropper reads what is left of the body of each request. Many clients read the reply only after they have sent the
// whole body. If the server closed the connection before that, they would get a reset instead of the reply.
type bodyDropper struct{ next http.Handler }

// ServeHTTP implements http.Handler.
func (d *bodyDropper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d.next.ServeHTTP(w, r)
	dropBody(w, r)
}

// dropBody reads the rest of a body, unless it is too long or the client waits for permission to send it. More calls do
// nothing.
func dropBody(w http.ResponseWriter, r *http.Request) {
	body := r.Body
	if body == http.NoBody || r.ContentLength > maxDropped || r.Header.Get("Expect") != "" {
		return
	}
	r.Body = http.NoBody
	control := http.NewResponseController(w)
	for begun, dropped := time.Now(), 0; dropped < maxDropped && time.Since(begun) < dropDeadline; dropped += held.Block {
		_ = control.SetReadDeadline(time.Now().Add(held.IdleAfter)) // a failure shows in the next line
		if _, err := io.CopyN(io.Discard, body, held.Block); err != nil {
			return
		}
	}
}
