package httpapi

import (
	"net/http"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// since reports whether the server behaves like a version of this generation or a later one.
func (a *api) since(g core.Generation) bool { return a.dialect.Generation >= g }

// A right says who may use a route in versions from 20.6 on. In older versions the function of the route checks what is
// needed, in 5.0 after levelOf.
type right func(*call) bool

// levelOf returns who may use a route in versions from 5.0.2 to 5.0.12, nil for everybody. They look only at the roles
// of the user, and forget that for pages that are read forward.
func levelOf(r *route) right {
	switch resource := r.segments[1]; {
	case resource == "streams" && !strings.Contains(r.path, "/forward/"):
		return signedIn
	case resource == "users" && r.path != "/users/$current" && !strings.HasSuffix(r.path, "/change-password"):
		return admins
	case resource == "admin",
		r.path == "/subscriptions/{stream}/{group}" && r.method != http.MethodGet,
		resource == "projection" && (r.method == http.MethodDelete || strings.HasSuffix(r.path, "/config")):
		return operators
	case resource == "users", resource == "subscriptions", resource == "projection", resource == "projections":
		return signedIn
	}
	return nil
}

// allowed adds a permission to routes that have none.
func allowed(r right, routes ...route) []route {
	for i := range routes {
		if routes[i].allow == nil {
			routes[i].allow = r
		}
	}
	return routes
}

// These permissions need a user, or one with a role.
func signedIn(c *call) bool  { return c.user != nil }
func operators(c *call) bool { return c.user.IsOperator() }
func admins(c *call) bool    { return c.user.IsAdmin() }

// self is the permission to change a password. Administrators do not have it.
func self(c *call) bool { return c.user != nil && c.user.Login == c.params[0] }

// endpoints is the permission to read statistics.
func endpoints(c *call) bool { return c.user != nil || !c.dialect.NoAnonymous }

// consume is the permission to take, ack and nak messages of a group.
func consume(c *call) bool {
	return c.user != nil && c.node.Access.Allowed(c.user, c.params[0], access.Read)
}

// onStream returns the permission that the access list of a stream gives.
func onStream(r access.Right) right {
	return func(c *call) bool { return c.node.Access.Allowed(c.user, c.params[0], r) }
}

// onMetadata returns the same for the metadata of the stream.
func onMetadata(r access.Right) right {
	return func(c *call) bool { return c.node.Access.Allowed(c.user, store.MetastreamPrefix+c.params[0], r) }
}

// readAll is the permission to read all streams.
func readAll(c *call) bool { return c.node.Access.Allowed(c.user, access.AllStreams, access.Read) }

// noRight is the reply to a user without the permission for a route.
var noRight = response{status: http.StatusUnauthorized, noChallenge: true}
