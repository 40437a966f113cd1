package bridge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
)

// The commands for an append to several streams. Only our client and its bridge know them. The body of the request is
// an rpcpb.SeveralRequest. That of the reply has one byte with a messages.OperationResult, and then an
// rpcpb.SeveralReply for Success, an rpcpb.FailedChecks for WrongExpectedVersion, or else a text.
const (
	AppendStreams          messages.Command = 0xE0
	AppendStreamsCompleted messages.Command = 0xE1
)

// Malfunction is the result of an append to several streams after an unexpected error of the node. It may be stored.
const Malfunction messages.OperationResult = 100

// SeveralResult is the reply AppendStreamsCompleted.
type SeveralResult struct {
	Result   messages.OperationResult
	Message  string
	Last     map[string]int64 // for Success: the last number of each stream that has got events
	Position int64            // for Success: of the last event
	Failed   []FailedStream   // for WrongExpectedVersion
}

// FailedStream is a stream that is not in the expected state. Actual is less than -1 for a deleted one.
type FailedStream struct {
	Stream           string
	Expected, Actual int64
}

// Decode decodes a reply into m.
func (m *SeveralResult) Decode(body []byte) (err error) {
	if len(body) == 0 {
		return messages.ErrMalformed
	}
	switch *m = (SeveralResult{Result: messages.OperationResult(body[0])}); m.Result {
	case messages.Success:
		var reply rpcpb.SeveralReply
		err = proto.Unmarshal(body[1:], &reply)
		m.Position, m.Last = reply.GetPosition(), make(map[string]int64)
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

// leadership is what the appends to several streams have learned about the node.
type leadership struct {
	checked atomic.Bool                // it has led when it was last asked
	refusal atomic.Pointer[rpc.Status] // why it has not taken the last append, if the client has not been told yet

	features atomic.Pointer[severalFeatures] // never nil after connect
}

// AppendsToStreams reports whether the node has a method for AppendStreams.
func (b *Bridge) AppendsToStreams() bool { return b.leads.features.Load().method != "" }

// appendStreams serves AppendStreams. During an upgrade the leader may have a feature that this node lacks, and the node
// behind a proxy may have changed. So it asks for the role and the features again before it reports a missing one.
func (r *request) appendStreams(ctx context.Context) error {
	if !r.cfg.OwnClient {
		return fmt.Errorf("%s%s", Unsupported, r.command)
	}
	if err := r.sendSeveral(ctx); !errors.As(err, new(featureError)) {
		return err
	}
	var features rpcpb.Features
	if err := r.unary(ctx, sender{anonymous: true}, methodFeatures, &rpcpb.Empty{}, &features); err != nil {
		return err
	}
	r.leads.features.Store(severalFeaturesOf(&features))
	r.leads.checked.Store(false)
	return r.sendSeveral(ctx)
}

// sendSeveral makes the call for AppendStreams. A leader that resigns refuses appends that it may have stored. So such a
// refusal becomes a timeout, and only the question before the next append gets NotHandled.
func (r *request) sendSeveral(ctx context.Context) error {
	if r.needsLeader = true; !r.leads.checked.Load() {
		var before handover
		if s := r.leads.refusal.Swap(nil); s != nil {
			before.refusal = s
		}
		if err := r.checkNode(ctx, r.sender, before); err != nil {
			return err
		}
		r.leads.checked.Store(true)
	}
	features := r.leads.features.Load()
	body, err := features.encode(r.body)
	if err != nil {
		return err
	}
	c, err := r.openWith(ctx, r.sender, features.method, bytes.NewReader(body))
	if err != nil {
		return r.answerFailed(err)
	}
	defer c.close()
	reply, err := c.next()
	if errors.Is(err, io.EOF) {
		err = errNoMessage
	}
	if err != nil {
		return r.answerFailed(err)
	}
	return r.answerSeveral(messages.Success, reply)
}

func (r *request) answerSeveral(result messages.OperationResult, rest []byte) error {
	r.reply(r.id, messages.Raw(AppendStreamsCompleted, append([]byte{byte(result)}, rest...)))
	return nil
}

// answerFailed replies to an append to several streams whose call has failed.
func (r *request) answerFailed(err error) error {
	kind, s := kindOf(err)
	if kind == noStatus || kind == unauthenticated || kind == tooLarge || isUntouched(err) {
		return err
	}
	var reason rpcpb.ErrorReason
	_ = proto.Unmarshal(detailOf(s, "ErrorInfo"), &reason) // without a reason, the code decides
	if failed := sessionConflict(reason.GetReason(), s); failed != nil {
		return r.answerConflict(failed)
	}
	switch name := reason.GetReason(); {
	case name == "STREAM_ALREADY_IN_APPEND_SESSION": // its code would make the client repeat it
		return errors.New(s.Message)
	case name == "APPEND_CONSISTENCY_VIOLATION":
		return r.answerSeveral(messages.WrongExpectedVersion, detailOf(s, "AppendConsistencyViolationErrorDetails"))
	case strings.HasSuffix(name, "_SIZE_EXCEEDED"):
		return errors.New(TooLarge + s.Message)
	case kind == denied:
		return r.answerSeveral(messages.AccessDenied, []byte(s.Message))
	case s.Code == rpc.InvalidArgument:
		return err
	case s.Code == rpc.Unimplemented:
		return lacks("appends to several streams on this server; append to each stream")
	case name == "NOT_LEADER_NODE":
		var other rpcpb.OtherLeader
		_ = proto.Unmarshal(detailOf(s, "NotLeaderNodeErrorDetails"), &other) // without an address, the client asks for gossip
		r.leads.refusal.Store(rpc.NewStatus(rpc.NotFound, s.Message, "exception", "not-leader",
			"leader-endpoint-host", other.GetLeader().GetHost(), "leader-endpoint-port", strconv.Itoa(int(other.GetLeader().GetPort()))))
	case kind == failed, s.Message == textException: // a repeat would fail again, perhaps for ever
		return r.answerSeveral(Malfunction, []byte(s.Message))
	}
	r.leads.checked.Store(false)
	return r.answerSeveral(messages.CommitTimeout, []byte(Ended+s.Message))
}

// detailOf returns the encoded detail of a status whose type has this name, or nil.
func detailOf(s *rpc.Status, name string) []byte {
	for _, d := range s.Details {
		if strings.HasSuffix(d.GetTypeUrl(), "."+name) {
			return d.GetValue()
		}
	}
	return nil
}
