package core

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Guard keeps protected events from an anonymous user where a real server checks no permission: behind a link, and in
// a subscription that has already started. Each check uses the current permissions. The zero value allows everything.
type Guard struct {
	access *access.Control
}

// Guard returns the guard for a user. A user who has signed in is not checked, because the right to read a stream of
// links, such as $ce-order, is how a service is granted one category.
func (n *Node) Guard(u *access.User) Guard {
	if u != nil || n.Dialect.KeepsLeaks {
		return Guard{}
	}
	return Guard{access: n.Access}
}

// AllowsStream reports whether a subscription to a stream, or to $all, may deliver more events.
func (g Guard) AllowsStream(stream string) bool {
	return g.access == nil || g.access.Allowed(nil, stream, access.Read)
}

// AllowsResolved reports whether the user, who may read a link, may also get its target. It is true for an event that
// is no link, and for a link whose target is missing.
func (g Guard) AllowsResolved(e *Resolved) bool {
	return e.Link == nil || e.Event == nil || g.allowsTarget(e.Target)
}

// AllowsMessage reports whether the user may get a message of a group that subscribes to stream.
func (g Guard) AllowsMessage(stream string, e *groups.Event) bool {
	if !g.AllowsStream(stream) {
		return false
	}
	return e.Target == nil || g.allowsTarget(e.Target.Stream)
}

// allowsTarget reports whether the user may get an event of a stream through a link.
func (g Guard) allowsTarget(stream string) bool {
	// Each soft delete puts a link to metadata into the stream of its category. Denying that link would stop the
	// category's readers.
	isMetadata := strings.HasPrefix(stream, store.MetastreamPrefix)
	return isMetadata || g.AllowsStream(stream) || g.AllowsStream(access.AllStreams)
}
