package grpcapi

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// exception is the trailer by which official clients tell errors apart.
const exception = "exception"

// Errors of several services.
var (
	errUnauthenticated = rpc.NewStatus(rpc.Unauthenticated, "Unauthenticated")
	errOtherLogin      = rpc.NewStatus(rpc.Unknown, "Internal server error")
	errDenied          = rpc.NewStatus(rpc.PermissionDenied, "Access Denied", exception, "access-denied")
	errNotReady        = rpc.NewStatus(rpc.Unavailable, "Server Is Not Ready")
	errShuttingDown    = rpc.NewStatus(rpc.Unavailable, "Server Is Shutting Down")
	errOptionsMissing  = invalidRequest("The request has no options.")
	errNoMemory        = rpc.NewStatus(rpc.ResourceExhausted, "Too many large requests and replies are in progress. Try again later.")
)

// invalidRequest returns the status for a request on which a real server fails with an exception. That has the code
// Unknown.
func invalidRequest(format string, args ...any) *rpc.Status {
	return rpc.NewStatus(rpc.Unknown, fmt.Sprintf(format, args...))
}

// requiresLeader reports whether the client wants only the leader to serve the call.
func (c *call) requiresLeader() bool {
	return strings.EqualFold(c.request.Header.Get("Requires-Leader"), "true")
}

// leaderOnly returns nil on the leader. On other nodes it returns the error that names the leader.
func (c *call) leaderOnly() error {
	state, leader := c.Host.Role()
	switch {
	case state == quorum.Master:
		return nil
	case leader == nil:
		return errNotReady
	}
	return rpc.NewStatus(rpc.NotFound, "Leader info available",
		exception, "not-leader", "leader-endpoint-host", leader.Host, "leader-endpoint-port", strconv.Itoa(leader.Port))
}
