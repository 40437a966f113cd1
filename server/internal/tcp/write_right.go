package tcp

import "github.com/goeventstore/eventstore/internal/protocol/access"

// grant is the last permission to write that a session was given. Most sessions write to the same stream many times.
type grant struct {
	user    *access.User
	stream  string // "" if there is none
	changes uint64 // the version of the access control at that time
}

// mayWrite reports whether a user may write to a stream. It remembers the last permission that was given, but no refusal.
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
