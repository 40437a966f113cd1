package bridge

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// leadership caches whether the server is the cluster's leader, and which kinds of multi-stream append it supports.
type leadership struct {
	checked   atomic.Bool                     // the node was the leader when it was last asked
	rejection atomic.Pointer[rpc.Status]      // is the server's last "not leader" error, saved for the next append
	features  atomic.Pointer[severalFeatures] // never nil after connect
}

// AppendsToStreams reports whether the node has a method for AppendStreams.
func (b *Bridge) AppendsToStreams() bool { return b.leads.features.Load().method != "" }

// appendStreams serves an atomic append to several streams. Our list of the node's features may be stale, because a
// proxy can switch to a newer server. So if a needed feature is missing, we refresh the list and retry once.
func (r *request) appendStreams(ctx context.Context) error {
	if err := r.sendSeveral(ctx); !errors.As(err, new(featureError)) {
		return err
	}

	var features rpcpb.Features
	if err := r.unary(ctx, sender{isProbe: true}, methodFeatures, &rpcpb.Empty{}, &features); err != nil {
		return err
	}
	r.leads.features.Store(severalFeaturesOf(&features))
	r.leads.checked.Store(false) // this may be a different server now, so forget that it was the leader
	return r.sendSeveral(ctx)
}

func (r *request) sendSeveral(ctx context.Context) error {
	r.needsLeader = true
	// Check that the node is the leader before sending events. If the check fails, nothing is stored and a retry is
	// safe.
	if !r.leads.checked.Load() {
		var before handover
		s := r.leads.rejection.Swap(nil)
		if s != nil {
			before.rejection = s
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
	r.reply(r.id, tcpext.SeveralReply(result, rest))
	return nil
}

// answerFailed translates the error of a multi-stream append's gRPC call into the reply to the client.
func (r *request) answerFailed(err error) error {
	kind, s := kindOf(err)
	if kind == noStatus || kind == unauthenticated || kind == tooLarge || isUntouched(err) {
		return err
	}

	var reason rpcpb.ErrorReason
	_ = proto.Unmarshal(detailOf(s, "ErrorInfo"), &reason) // if this fails, we go by the status code alone
	if failed := sessionConflict(reason.GetReason(), s); failed != nil {
		encoded, _ := proto.Marshal(failed) // cannot fail: its strings came from protobuf, so they are valid UTF-8
		return r.answerSeveral(messages.WrongExpectedVersion, encoded)
	}

	switch name := reason.GetReason(); {
	case name == "STREAM_ALREADY_IN_APPEND_SESSION": // retrying cannot help, so return a plain, non-retryable error
		return errors.New(s.Message)
	case name == "APPEND_CONSISTENCY_VIOLATION":
		return r.answerSeveral(messages.WrongExpectedVersion, detailOf(s, "AppendConsistencyViolationErrorDetails"))
	case strings.HasSuffix(name, "_SIZE_EXCEEDED"):
		return tcpext.TooLarge.Errorf("%s", s.Message)
	case kind == denied:
		return r.answerSeveral(messages.AccessDenied, []byte(s.Message))
	case s.Code == rpc.InvalidArgument:
		return err
	case s.Code == rpc.Unimplemented:
		return lacks("appends to several streams on this server; append to each stream")
	case name == "NOT_LEADER_NODE":
		var other rpcpb.OtherLeader
		// Ignore a decoding error: without a leader address, the client looks one up in the cluster's member list.
		_ = proto.Unmarshal(detailOf(s, "NotLeaderNodeErrorDetails"), &other)
		r.leads.rejection.Store(rpc.NewStatus(rpc.NotFound, s.Message, "exception", "not-leader",
			"leader-endpoint-host", other.GetLeader().GetHost(),
			"leader-endpoint-port", strconv.Itoa(int(other.GetLeader().GetPort()))))
	// Report an internal server error as permanent. Otherwise the client would retry, and might do so forever.
	case kind == failed || servertext.IsUnhandledException(s.Message):
		return r.answerSeveral(tcpext.Malfunction, []byte(s.Message))
	}

	// We cannot tell whether the events were stored, and CommitTimeout is the reply that says so. Even "not leader"
	// gets this reply, because we have not verified that the server stores nothing in that case.
	r.leads.checked.Store(false)
	return r.answerSeveral(messages.CommitTimeout, []byte(tcpext.CallEnded.Text(s.Message)))
}

// detailOf searches the details of a gRPC status for a message of the named type, and returns its bytes or nil.
func detailOf(s *rpc.Status, name string) []byte {
	for _, d := range s.Details {
		if strings.HasSuffix(d.GetTypeUrl(), "."+name) {
			return d.GetValue()
		}
	}
	return nil
}
