package httpapi

import (
	"net/http"
	"strconv"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// ElectionHost lets an operator influence the elections of a cluster. On a single node its methods do nothing.
type ElectionHost interface {
	// SetPriority sets the priority of this node.
	SetPriority(priority int)
	// Resign makes this node resign if it is the leader. It does not wait for the election.
	Resign()
}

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
