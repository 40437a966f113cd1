package grpcapi

import (
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
)

func (s *Server) streamMethods() []method {
	const service = "event_store.client.streams.Streams"
	return []method{
		{service: service, name: "Read", serve: (*call).readOrSubscribe, limit: maxReadRequest, features: []string{"position", "events"}},
		{service: service, name: "Append", serve: (*call).appendToStream, limit: maxLargeRequest, clientStreaming: true},
		{service: service, name: "Delete", serve: func(c *call) error { return c.deleteStream(false) }},
		{service: service, name: "Tombstone", serve: func(c *call) error { return c.deleteStream(true) }},
		{service: service, name: "BatchAppend", serve: (*call).batchAppend, limit: maxLargeRequest, bidirectional: true, features: []string{"deadline_duration"}},
	}
}

var errNoStreamName = invalidRequest("The request has no stream name.")

// streamIsDeleted returns the status for a hard-deleted stream.
func streamIsDeleted(stream string) *rpc.Status {
	return rpc.NewStatus(rpc.FailedPrecondition, "Event stream '"+stream+"' is deleted.", exception, "stream-deleted", "stream-name", stream)
}

// noStreamNameError returns the status for a request without a stream name. given is true if the name is present but
// empty.
func (c *call) noStreamNameError(given bool) *rpc.Status {
	// When we imitate KurrentDB with authorization enabled, answer an empty name with "access denied". Real servers do
	// that from 24.10 on, whoever the user is.
	if given && c.kurrent() && c.Users.Anonymous() == nil {
		return errDenied
	}
	return errNoStreamName
}
