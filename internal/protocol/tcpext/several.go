package tcpext

import (
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"

	"google.golang.org/protobuf/proto"
)

// The commands for an append to several streams. The request body is an rpcpb.SeveralRequest. The reply body starts
// with one byte for the messages.OperationResult. The rest is an rpcpb.SeveralReply for Success, an rpcpb.FailedChecks
// for WrongExpectedVersion, and otherwise an error message.
const (
	AppendStreams          messages.Command = 0xE0
	AppendStreamsCompleted messages.Command = 0xE1
)

// Malfunction is the result of AppendStreams after an unexpected error of the node. The events may have been stored.
const Malfunction messages.OperationResult = 100

// SeveralResult is the reply AppendStreamsCompleted.
type SeveralResult struct {
	Result   messages.OperationResult
	Message  string
	Last     map[string]int64 // for Success: the last event number of each stream that received events
	Position int64            // for Success: the log position of the last event
	Failed   []FailedStream   // for WrongExpectedVersion
}

// FailedStream is a stream that is not in the expected state. Actual is less than -1 if the stream is deleted.
type FailedStream struct {
	Stream           string
	Expected, Actual int64
}

// Decode decodes a reply into m.
func (m *SeveralResult) Decode(body []byte) (err error) {
	if len(body) == 0 {
		return messages.ErrMalformed
	}

	*m = SeveralResult{Result: messages.OperationResult(body[0])}
	switch m.Result {
	case messages.Success:
		var reply rpcpb.SeveralReply
		err = proto.Unmarshal(body[1:], &reply)
		m.Position = reply.GetPosition()
		m.Last = make(map[string]int64)
		for _, s := range reply.GetStreams() {
			m.Last[s.GetStream()] = s.GetState()
		}
	case messages.WrongExpectedVersion:
		var failed rpcpb.FailedChecks
		err = proto.Unmarshal(body[1:], &failed)
		for _, check := range failed.GetChecks() {
			c := check.GetConflict()
			m.Failed = append(m.Failed, FailedStream{c.GetStream(), c.GetExpected(), c.GetActual()})
		}
	default:
		m.Message = string(body[1:])
	}
	return err
}

// SeveralReply returns the reply AppendStreamsCompleted. rest is what follows the result.
func SeveralReply(result messages.OperationResult, rest []byte) messages.Request {
	return messages.Raw(AppendStreamsCompleted, append([]byte{byte(result)}, rest...))
}
