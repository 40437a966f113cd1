package httpapi

import (
	"net/http"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
)

// parkedRoutes returns the routes that read a group's parked messages. They exist from 20.6 on, even if AtomPub is
// disabled.
func (a *api) parkedRoutes() []route {
	if !a.since(core.Generation20) {
		return nil
	}

	newRoute := func(direction string, backward bool) route {
		return route{
			method: http.MethodGet, path: "/subscriptions/viewparkedmessages/{stream}/{group}/{from}/" + direction + "/{count}",
			produces: []string{mediaMessages}, allow: signedIn,
			serve: func(c *call) response {
				p := pageRequest{c.params[2], c.params[3], backward}
				return c.streamPage(groupservice.ParkedStream(c.params[0], c.params[1]), p)
			},
		}
	}
	return []route{newRoute("backward", true), newRoute("forward", false)}
}

// restartGroups stops all persistent subscription groups and starts them again.
func (c *call) restartGroups() response {
	if err := c.groups.Restart(); err != nil {
		return serverError(core.TextReadFailed)
	}
	return c.json(http.StatusOK, textRestarting)
}
