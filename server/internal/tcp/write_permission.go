package tcp

import "github.com/goeventstore/eventstore/internal/protocol/access"

// grant caches a session's last successful check of write permission. Most sessions write to one stream repeatedly.
type grant struct {
	user    *access.User
	stream  string // empty if nothing is cached
	version uint64 // the version of the access rules at the time of the check
}

// mayWrite reports whether a user may write to a stream. It caches the last positive answer, but never a denial.
func (c *session) mayWrite(u *access.User, stream string) bool {
	g := grant{u, stream, c.server.node.Access.Version()}
	if g == c.granted {
		return true
	}

	if !c.server.node.Access.Allowed(u, stream, access.Write) {
		return false
	}
	c.granted = g
	return true
}
