package httpapi

import (
	"net/http"
	"slices"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// scavengesStream has links to the events of all scavenges. The events of one are in scavengesStream-ID.
const scavengesStream = "$scavenges"

// scavengeMedia are the media types of replies about scavenges. A real server also offers XML.
var scavengeMedia = []string{mediaPlain, mediaJSON}

func (a *api) scavengeRoutes() []route {
	start := route{method: http.MethodPost, path: "/admin/scavenge", serve: (*call).startScavenge}
	if !a.since(core.Generation20) {
		return []route{start}
	}
	start.serve, start.produces = (*call).beginScavenge, scavengeMedia
	routes := allowed(operators, start)
	if a.since(core.Generation226) {
		routes = append(routes, allowed(operators, route{
			method: http.MethodGet, path: "/admin/scavenge/current", serve: (*call).currentScavenge, produces: scavengeMedia,
		})...)
	}
	// These pages are served without AtomPub too.
	page := func(path string, stream func(*call) string) route {
		return route{
			method: http.MethodGet, path: path, produces: feedMedia,
			allow: func(c *call) bool { return c.node.Access.Allowed(c.user, scavengesStream, access.Read) },
			serve: func(c *call) response { return c.streamPage(stream(c), c.pageRequest(true)) },
		}
	}
	return slices.Concat(routes, []route{
		page("/streams/"+scavengesStream, func(*call) string { return scavengesStream }),
		page("/streams/"+scavengesStream+"/{id}/{from}/{count}", func(c *call) string { return scavengesStream + "-" + c.params[0] }),
	})
}

func (c *call) startScavenge() response {
	if !c.user.IsOperator() {
		return response{status: http.StatusUnauthorized}
	}
	c.node.StartScavenge(c.user)
	return response{status: http.StatusOK}
}

// beginScavenge is startScavenge for versions from 20.6 on.
func (c *call) beginScavenge() response {
	id, begun, err := c.node.BeginScavenge(c.user)
	switch {
	case err != nil:
		return response{status: http.StatusServiceUnavailable, media: mediaPlain}
	case !begun && c.since(core.Generation2310):
		return response{status: http.StatusBadRequest, media: mediaPlain, body: []byte("Scavenge is already running")}
	}
	answer := c.scavengeReply("ScavengeId: "+id, struct {
		ID string `json:"scavengeId"`
	}{id})
	if !begun {
		answer.status = http.StatusBadRequest
	}
	return answer
}

// currentScavenge replies with the id of the scavenge that is in progress, and where it can be stopped on a real
// server.
func (c *call) currentScavenge() response {
	id, link := c.node.Scavenging(), ""
	if id != "" {
		link = "/admin/scavenge/" + id
	}
	values := struct {
		ID   any `json:"scavengeId,omitempty"`
		Link any `json:"scavengeLink,omitempty"`
	}{c.null, c.null}
	if id != "" {
		values.ID, values.Link = id, link
	}
	return c.scavengeReply("ScavengeId: "+id+", ScavengeLink: "+link, values)
}

// scavengeReply replies with plain text or the same values in JSON, as the client wants.
func (c *call) scavengeReply(text string, values any) response {
	if c.media == mediaJSON {
		return c.json(http.StatusOK, values)
	}
	return response{status: http.StatusOK, media: mediaPlain, body: []byte(text)}
}
