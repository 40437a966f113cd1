package transport

import (
	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/messages"
)

// Pinned sends requests on one connection, with the same credentials. They pass no queue and no limit, and are never
// retried.
type Pinned struct {
	session     Session
	conn        *connection // nil if there was no connection
	credentials []byte
}

// Pin returns a Pinned for the connection in use.
func (s Session) Pin() Pinned {
	return Pinned{session: s, conn: s.t.live.Load(), credentials: s.t.credentials.Or(s.credentials)}
}

// CanWrite reports whether the connection is still in use, and the session may send changes on it.
func (p Pinned) CanWrite() bool {
	t := p.session.t
	return t.isLive(p.conn) && !t.Limits.IsDraining() && !t.ReadOnly && p.session.err == nil
}

// Call sends a request as conn.Conn.Call does, with the client's timeout. CanWrite must have returned true before.
func (p Pinned) Call(r messages.Request, w conn.Waiter) error {
	return p.conn.Call(p.conn.NextTicket(), r, p.credentials, w, false)
}
