package grpcapi

import (
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// These errors occur only in BatchAppend calls.
var (
	errBatchTimeout    = rpc.NewStatus(rpc.DeadlineExceeded, "Timeout")
	errBatchID         = invalidRequest("The request has no valid correlation id.")
	errBatchUnfinished = invalidRequest("The requests ended before the final part of the append.")
)

// encodedError returns the encoded error for the append's reply, or nil if the append succeeded.
func (w *batchWrite) encodedError() []byte {
	if w.rejection == nil && !w.outcome.Failed() {
		return nil
	}
	encoded, _ := proto.Marshal(w.failure()) // Marshal fails only if a string is not valid UTF-8
	return encoded
}

// failure builds the status that tells the client why the append failed. Official clients identify the error by the
// type of the attached detail.
func (w *batchWrite) failure() *rpcpb.Status {
	switch w.tooLarge.(type) {
	case *rpcpb.BatchReply_TooLarge:
		return batchError(rpc.InvalidArgument, "MaximumAppendSizeExceeded", w.tooLarge)
	case *rpcpb.BatchReply_EventTooLarge:
		return batchError(rpc.InvalidArgument, "MaximumAppendEventSizeExceeded", w.tooLarge)
	}

	switch o := &w.outcome; {
	case w.rejection == errNotReady || o.NotReady: // a real server omits the status code here, so we do too
		return &rpcpb.Status{Message: errNotReady.Message, Details: []*rpcpb.Status_Detail{{TypeUrl: "type.googleapis.com/google.protobuf.Empty"}}}
	case w.rejection == errDenied:
		return batchError(rpc.PermissionDenied, "AccessDenied", nil)
	case w.rejection == errNoMemory || w.rejection == errBatchTimeout: // reported as a timeout, so the client may retry
	case w.rejection != nil:
		return batchError(rpc.InvalidArgument, "BadRequest", &rpcpb.BatchReply_BadRequest{Message: w.rejection.Message})
	case o.Rejection != "":
		status := batchError(rpc.Unknown, "Unknown", nil)
		status.Message = o.Rejection
		return status
	case o.Answer.Result == messages.WrongExpectedVersion:
		return batchError(rpc.AlreadyExists, "WrongExpectedVersion", w.conflict())
	case o.Answer.Result == messages.StreamDeleted:
		return batchError(rpc.NotFound, "StreamDeleted", &rpcpb.NamedStream{Stream: &rpcpb.StreamName{Name: []byte(w.stream)}})
	}
	return batchError(rpc.DeadlineExceeded, "Timeout", nil)
}

// batchError builds the status of a failed append, with a detail of the protobuf type called name. Pass a nil detail if
// that type has no fields.
func batchError(code rpc.Code, name string, detail proto.Message) *rpcpb.Status {
	value, _ := proto.Marshal(detail) // Marshal fails only if a string is not valid UTF-8
	return &rpcpb.Status{
		Code: int32(code), Message: name,
		Details: []*rpcpb.Status_Detail{{TypeUrl: "type.googleapis.com/event_store.client." + name, Value: value}},
	}
}

func (w *batchWrite) conflict() *rpcpb.BatchReply_Conflict {
	m := &rpcpb.BatchReply_Conflict{Current: &rpcpb.BatchReply_Conflict_CurrentNoStream{}}
	if current := w.outcome.Answer.CurrentVersion; current >= 0 {
		m.Current = &rpcpb.BatchReply_Conflict_CurrentNumber{CurrentNumber: uint64(current)}
	}

	switch w.expected {
	case core.ExpectAny:
		m.Expected = &rpcpb.BatchReply_Conflict_ExpectedAny{}
	case core.ExpectStreamExists:
		m.Expected = &rpcpb.BatchReply_Conflict_ExpectedExists{}
	case core.ExpectNoStream:
		m.Expected = &rpcpb.BatchReply_Conflict_ExpectedNoStream{}
	default:
		m.Expected = &rpcpb.BatchReply_Conflict_ExpectedNumber{ExpectedNumber: uint64(w.expected)}
	}
	return m
}
