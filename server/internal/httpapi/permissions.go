package httpapi

import (
	"net/http"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// since reports whether the server emulates EventStoreDB generation g or a later generation.
func (a *api) since(g core.Generation) bool { return a.dialect.Generation >= g }

// A permission reports whether the user who made a request may use a route.
type permission func(*call) bool

// rolePermission returns the permission that EventStoreDB 5.0.2 to 5.0.12 require for a route, or nil if the route is
// public. These versions look only at the user's roles.
func rolePermission(r *route) permission {
	switch resource := r.segments[1]; {
	// Stream routes require a signed-in user. EventStoreDB 5.0 omits this check for forward reads, so we do too.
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

// requiring makes the routes require permission r. A route that already has a permission keeps it.
func requiring(r permission, routes ...route) []route {
	for i := range routes {
		if routes[i].allow == nil {
			routes[i].allow = r
		}
	}
	return routes
}

// These permissions require an authenticated user, an operator and an administrator, respectively.
func signedIn(c *call) bool  { return c.user != nil }
func operators(c *call) bool { return c.user.IsOperator() }
func admins(c *call) bool    { return c.user.IsAdmin() }

// sameUser allows only the user whose login is in the path. It guards password changes, so even an administrator cannot
// use that route for another account.
func sameUser(c *call) bool { return c.user != nil && c.user.Login == c.params[0] }

// mayReadStats reports whether the user may read the server's statistics.
func mayReadStats(c *call) bool { return c.user != nil || !c.dialect.NoAnonymous }

// mayConsume reports whether the user may fetch, ack and nack the messages of a persistent subscription.
func mayConsume(c *call) bool {
	return c.user != nil && c.node.Access.Allowed(c.user, c.params[0], access.Read)
}

// onStream returns a check that the ACL of the stream in the request's path grants r to the user.
func onStream(r access.Right) permission {
	return func(c *call) bool { return c.node.Access.Allowed(c.user, c.params[0], r) }
}

// onMetadata returns a check that the user has access r to the metadata of the stream in the request's path.
func onMetadata(r access.Right) permission {
	return func(c *call) bool { return c.node.Access.Allowed(c.user, store.MetastreamPrefix+c.params[0], r) }
}

// mayReadAll reports whether the user may read $all.
func mayReadAll(c *call) bool { return c.node.Access.Allowed(c.user, access.AllStreams, access.Read) }

// permissionDenied is the reply when a user lacks the permission that a route requires.
var permissionDenied = response{status: http.StatusUnauthorized, noChallenge: true}
