package grpcapi

import (
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// Refusals that only an append of a batch can get.
var (
	errBatchTimeout    = rpc.NewStatus(rpc.DeadlineExceeded, "Timeout")
	errBatchID         = invalidRequest("The request has no valid correlation id.")
	errBatchUnfinished = invalidRequest("The requests ended before the final part of the append.")
)

// encodedError returns the error in the reply to an append, nil if it has succeeded.
func (w *batchWrite) encodedError() []byte {
	if w.refusal == nil && !w.outcome.Failed() {
		return nil
	}
	encoded, _ := proto.Marshal(w.failure()) // it fails only for a string that is not UTF-8
	return encoded
}

// failure returns the error of an append. Official clients tell errors apart by the type of the detail.
func (w *batchWrite) failure() *rpcpb.Status {
	switch w.tooLarge.(type) {
	case *rpcpb.BatchReply_TooLarge:
		return batchError(rpc.InvalidArgument, "MaximumAppendSizeExceeded", w.tooLarge)
	case *rpcpb.BatchReply_EventTooLarge:
		return batchError(rpc.InvalidArgument, "MaximumAppendEventSizeExceeded", w.tooLarge)
	}
	switch o := &w.outcome; {
	case w.refusal == errNotReady || o.NotReady: // a real server forgets the code
		return &rpcpb.Status{Message: errNotReady.Message, Details: []*rpcpb.Status_Detail{{TypeUrl: "type.googleapis.com/google.protobuf.Empty"}}}
	case w.refusal == errDenied:
		return batchError(rpc.PermissionDenied, "AccessDenied", nil)
	case w.refusal == errNoMemory || w.refusal == errBatchTimeout: // the client may try again
	case w.refusal != nil:
		return batchError(rpc.InvalidArgument, "BadRequest", &rpcpb.BatchReply_BadRequest{Message: w.refusal.Message})
	case o.Refusal != "":
		status := batchError(rpc.Unknown, "Unknown", nil)
		status.Message = o.Refusal
		return status
	case o.Answer.Result == messages.WrongExpectedVersion:
		return batchError(rpc.AlreadyExists, "WrongExpectedVersion", w.conflict())
	case o.Answer.Result == messages.StreamDeleted:
		return batchError(rpc.NotFound, "StreamDeleted", &rpcpb.NamedStream{Stream: &rpcpb.StreamName{Name: []byte(w.stream)}})
	}
	return batchError(rpc.DeadlineExceeded, "Timeout", nil)
}

// batchError returns an error with a detail of the named type. detail is nil for a type without fields.
func batchError(code rpc.Code, name string, detail proto.Message) *rpcpb.Status {
	value, _ := proto.Marshal(detail) // it fails only for a string that is not UTF-8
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
