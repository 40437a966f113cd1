package httpapi

import (
	"net/http"
	"strconv"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// electionRoutes returns the routes that set a node's priority and make a leader resign. They exist from 20.6 on.
func (a *api) electionRoutes() []route {
	if !a.since(core.Generation20) {
		return nil
	}
	return requiring(operators,
		route{method: http.MethodPost, path: "/admin/node/priority/{priority}", serve: (*call).setPriority},
		route{method: http.MethodPost, path: "/admin/node/resign", serve: (*call).resign},
	)
}

func (c *call) setPriority() response {
	priority, err := strconv.ParseInt(c.params[0], 10, 32)
	if err != nil {
		return response{status: http.StatusBadRequest, reason: "nodePriority must be an integer."}
	}
	c.host.SetPriority(int(priority))
	return response{status: http.StatusOK}
}

func (c *call) resign() response {
	c.host.Resign()
	return response{status: http.StatusOK}
}
