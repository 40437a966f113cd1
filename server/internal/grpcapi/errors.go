package grpcapi

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// exception is the name of the gRPC trailer that official clients read to identify the kind of error.
const exception = "exception"

// These errors are shared by several gRPC services.
var (
	errUnauthenticated = rpc.NewStatus(rpc.Unauthenticated, "Unauthenticated")
	errOtherLogin      = rpc.NewStatus(rpc.Unknown, "Internal server error")
	errDenied          = rpc.NewStatus(rpc.PermissionDenied, "Access Denied", exception, "access-denied")
	errNotReady        = rpc.NewStatus(rpc.Unavailable, "Server Is Not Ready")
	errShuttingDown    = rpc.NewStatus(rpc.Unavailable, "Server Is Shutting Down")
	errOptionsMissing  = invalidRequest("The request has no options.")
	errNoMemory        = rpc.NewStatus(rpc.ResourceExhausted, "Too many large requests and replies are in progress. Try again later.")
)

// invalidRequest returns the status for a bad request that makes a real server throw an exception. Such a server
// answers with the code Unknown, so we do too.
func invalidRequest(format string, args ...any) *rpc.Status {
	return rpc.NewStatus(rpc.Unknown, fmt.Sprintf(format, args...))
}

// requiresLeader reports whether the client has asked that only the cluster's leader serve this call.
func (c *call) requiresLeader() bool {
	return strings.EqualFold(c.request.Header.Get("Requires-Leader"), "true")
}

// leaderOnly returns nil if this node is the leader. Otherwise it returns an error that redirects the client to the
// leader, or "not ready" if no leader is known.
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
