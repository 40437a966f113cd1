package grpcapi

import (
	"fmt"

	"github.com/goeventstore/eventstore/internal/rpc"
)

func (s *Server) streamMethods() []method {
	const service = "event_store.client.streams.Streams"
	return []method{
		{service: service, name: "Read", serve: (*call).readOrSubscribe, features: []string{"position", "events"}},
		{service: service, name: "Append", serve: (*call).appendToStream, large: true},
		{service: service, name: "Delete", serve: func(c *call) error { return c.deleteStream(false) }},
		{service: service, name: "Tombstone", serve: func(c *call) error { return c.deleteStream(true) }},
		{service: service, name: "BatchAppend", serve: (*call).batchAppend, large: true, twoWay: true, features: []string{"deadline_duration"}},
	}
}

// invalidRequest returns the status for a request on which a real server fails with an exception. That has the code
// Unknown.
func invalidRequest(format string, args ...any) *rpc.Status {
	return rpc.NewStatus(rpc.Unknown, fmt.Sprintf(format, args...))
}

var errNoStreamName = invalidRequest("The request has no stream name.")

// streamIsDeleted returns the status for a hard-deleted stream.
func streamIsDeleted(stream string) *rpc.Status {
	return rpc.NewStatus(rpc.FailedPrecondition, "Event stream '"+stream+"' is deleted.", exception, "stream-deleted", "stream-name", stream)
}
