package grpcapi

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// This file builds the errors of multi-stream appends. The first detail of each status is a machine-readable reason.
// Most statuses have a second detail with the specifics.

// These are the domains in which KurrentDB groups its error reasons.
const serverDomain, streamsDomain = "server", "streams"

// streamsErrors is the protobuf package prefix of the error details that concern streams.
const streamsErrors = "kurrentdb.protocol.v2.streams.errors."

// Validation errors refer to the two request types by these names.
const nameSessionPart, nameRecords = "AppendRequest", "AppendRecordsRequest"

var (
	errEmptySession = statusWithReason(rpc.FailedPrecondition, streamsDomain, "APPEND_SESSION_NO_REQUESTS",
		"Append session started, but no append requests were sent before ending the session.")
	errSeveralTimeout = statusWithReason(rpc.DeadlineExceeded, serverDomain, "OPERATION_TIMEOUT",
		"The append was not confirmed. Either all of its records are stored or none. Retry it with the same record IDs.")
)

// statusWithReason returns a gRPC status that carries a machine-readable reason, in the form of a google.rpc.ErrorInfo.
func statusWithReason(code rpc.Code, domain, reason, message string) *rpc.Status {
	return withDetail(rpc.NewStatus(code, message), "google.rpc.ErrorInfo", &rpcpb.ErrorReason{Reason: reason, Domain: domain})
}

// withDetail attaches an error detail to s and returns s. name is the detail's full protobuf type name in KurrentDB.
func withDetail(s *rpc.Status, name string, detail proto.Message) *rpc.Status {
	encoded, _ := proto.Marshal(detail) // Marshal fails only if a string is not valid UTF-8
	s.Details = append(s.Details, &rpcpb.Status_Detail{TypeUrl: "type.googleapis.com/" + name, Value: encoded})
	return s
}

// shortened truncates a string from the client so that it can be quoted in an error. Clients drop a status that is
// larger than 8 KiB.
func shortened(text string) string {
	const limit = 512
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "..."
}

// severalNotLeader returns the error that redirects a multi-stream append to the leader. If leader is nil, the error
// tells the client to retry later.
func severalNotLeader(leader *Address) error {
	if leader == nil {
		return statusWithReason(rpc.Unavailable, serverDomain, "SERVER_NOT_READY", "No leader is known. Retry later.")
	}

	s := statusWithReason(rpc.FailedPrecondition, serverDomain, "NOT_LEADER_NODE",
		"The server is not the leader node and cannot handle the request. Please retry your request against the leader node directly at "+
			net.JoinHostPort(leader.Host, strconv.Itoa(leader.Port)))
	node := &rpcpb.OtherLeader_Node{Host: leader.Host, Port: int32(leader.Port), Instance: leader.Instance.String()}
	return withDetail(s, "kurrent.rpc.NotLeaderNodeErrorDetails", &rpcpb.OtherLeader{Leader: node})
}

func severalNotStored(why string) error {
	return statusWithReason(rpc.Internal, serverDomain, "SERVER_MALFUNCTION", why)
}

func severalDenied(u *access.User, verb, stream string) error {
	detail := &rpcpb.DeniedOperation{Operation: "streams:" + verb + ":" + shortened(stream)}
	if u != nil {
		detail.Login = new(shortened(u.Login))
	}
	s := statusWithReason(rpc.PermissionDenied, serverDomain, "ACCESS_DENIED", "Access denied. Insufficient permissions to perform "+detail.GetOperation())
	return withDetail(s, "kurrent.rpc.AccessDeniedErrorDetails", detail)
}

// invalidFields collects the validation errors of a request, so that they can be reported together.
type invalidFields []*rpcpb.InvalidFields_Field

func (f *invalidFields) addIf(wrong bool, name, description string) {
	if wrong {
		*f = append(*f, &rpcpb.InvalidFields_Field{Name: name, Description: description})
	}
}

func (f *invalidFields) checkStream(name, stream string) {
	f.addIf(strings.TrimSpace(stream) == "", name, "Stream must not be empty.")
	f.addIf(stream == store.MetastreamPrefix, name, "Stream must not be '$$'.")
}

// status combines the collected validation errors into one gRPC status. f must not be empty.
func (f *invalidFields) status(request string) error {
	var descriptions []string
	for _, field := range *f {
		descriptions = append(descriptions, field.GetDescription())
	}
	text := " " + descriptions[0]
	if len(descriptions) > 1 {
		text = "\n -- " + strings.Join(descriptions, "\n -- ") + "\n"
	}

	s := statusWithReason(rpc.InvalidArgument, serverDomain, "BAD_REQUEST", "The '"+request+"' is invalid:"+text)
	return withDetail(s, "google.rpc.BadRequest", &rpcpb.InvalidFields{Fields: *f})
}

// invalidField returns the error for a request with one invalid field.
func invalidField(request, name, description string) error {
	return (&invalidFields{{Name: name, Description: description}}).status(request)
}

func alreadyInSession(stream string) error {
	stream = shortened(stream)
	s := statusWithReason(rpc.Aborted, streamsDomain, "STREAM_ALREADY_IN_APPEND_SESSION", "Stream '"+stream+"' already has a different group of messages "+
		"in this session. Appends for the same stream must currently be grouped together and not interleaved with appends for other streams.")
	return withDetail(s, streamsErrors+"StreamAlreadyInAppendSessionErrorDetails", &rpcpb.StreamConflict{Stream: stream})
}

func recordTooLarge(stream, id string, size, limit int) error {
	s := statusWithReason(rpc.InvalidArgument, streamsDomain, "APPEND_RECORD_SIZE_EXCEEDED",
		fmt.Sprintf("The size of record %s (%d bytes) exceeds the maximum allowed size of %d bytes.", id, size, limit))
	detail := &rpcpb.RecordTooLarge{Stream: shortened(stream), Id: id, Size: int32(size), Limit: int32(limit)}
	return withDetail(s, streamsErrors+"AppendRecordSizeExceededErrorDetails", detail)
}

func severalTooLarge(what string, size, limit int) error {
	s := statusWithReason(rpc.Aborted, streamsDomain, "APPEND_TRANSACTION_SIZE_EXCEEDED", fmt.Sprintf("The append has more than %d %s. Split it.", limit, what))
	return withDetail(s, streamsErrors+"AppendTransactionSizeExceededErrorDetails", &rpcpb.SeveralTooLarge{Size: int32(size), Limit: int32(limit)})
}

// sessionConflict returns the error for an AppendSession call in which some streams were not in the expected state. The
// error names only one of those streams. A deleted stream takes priority, and otherwise the first one is named.
func sessionConflict(parts []core.Part) error {
	if i := slices.IndexFunc(parts, func(p core.Part) bool { return p.Failed && p.State < core.ExpectNoStream }); i >= 0 {
		stream := shortened(parts[i].Stream)
		s := statusWithReason(rpc.FailedPrecondition, streamsDomain, "STREAM_TOMBSTONED",
			"Stream '"+stream+"' has been tombstoned. It has been permanently removed from the system and cannot be restored.")
		return withDetail(s, streamsErrors+"StreamTombstonedErrorDetails", &rpcpb.StreamConflict{Stream: stream})
	}

	c := conflictOf(&parts[slices.IndexFunc(parts, func(p core.Part) bool { return p.Failed })])
	s := statusWithReason(rpc.FailedPrecondition, streamsDomain, "STREAM_REVISION_CONFLICT", fmt.Sprintf(
		"Append failed due to a revision conflict on stream '%s'. Expected revision: %d. Actual revision: %d.", c.GetStream(), c.GetExpected(), c.GetActual()))
	return withDetail(s, streamsErrors+"StreamRevisionConflictErrorDetails", c)
}

func conflictOf(p *core.Part) *rpcpb.StreamConflict {
	return &rpcpb.StreamConflict{Stream: shortened(p.Stream), Expected: p.Expected, Actual: p.State}
}

// maxChecksText is the length at which an append's error message stops listing conflicting streams. Clients accept only
// 8 KiB for the whole gRPC status, which also repeats the list in its details.
const maxChecksText = 1500

// failedChecks returns the error for an AppendRecords call, listing the consistency checks that failed.
func failedChecks(parts []core.Part) error {
	text := []byte("Append failed due to consistency violations.\n")
	detail := new(rpcpb.FailedChecks)
	for i := 0; i < len(parts) && len(text) < maxChecksText; i++ {
		if p := &parts[i]; p.Failed {
			c := conflictOf(p)
			detail.Checks = append(detail.Checks, &rpcpb.FailedChecks_Check{Index: int32(i), Conflict: c})
			text = fmt.Appendf(text, "\n - Stream '%s'%s.", c.GetStream(), describeConflict(p.Expected, p.State))
		}
	}

	s := statusWithReason(rpc.FailedPrecondition, streamsDomain, "APPEND_CONSISTENCY_VIOLATION", string(text))
	return withDetail(s, streamsErrors+"AppendConsistencyViolationErrorDetails", detail)
}

// describeConflict explains how a stream's actual state differs from the expected state, in KurrentDB's wording.
func describeConflict(expected, actual int64) string {
	state := fmt.Sprintf(" is at revision %d", actual)
	switch actual {
	case core.ExpectNoStream:
		state = " does not exist"
	case core.ExpectSoftDeleted:
		state = " is deleted"
	case core.ExpectHardDeleted:
		state = " is tombstoned"
	}

	switch {
	case expected >= 0:
		return fmt.Sprintf("%s, expected revision %d", state, expected)
	case expected == core.ExpectSoftDeleted:
		return state + ", explicitly expected deleted"
	case expected == core.ExpectHardDeleted && actual == core.ExpectNoStream:
		return state + ", explicitly expected tombstoned"
	case expected == core.ExpectNoStream && actual >= 0:
		return fmt.Sprintf(" already exists at revision %d", actual)
	case expected != core.ExpectHardDeleted && actual < 0:
		return state
	}
	return fmt.Sprintf(": expected state %d, actual state %d", expected, actual)
}
