package bridge

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// The rows are from recordings of 22.10.5, 23.10.6, 24.10.4 and 26.1.0, or else from the source of these servers.

func TestStatusesOfRealServers(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		code               rpc.Code
		exception, message string
		want               kind
	}{
		{rpc.Aborted, "", "Operation timed out: Consumer too slow to handle event while transitioning to live.", undecided},
		{rpc.AlreadyExists, "persistent-subscription-exists", "Subscription group g on stream $all exists.", failed},
		{rpc.Canceled, "persistent-subscription-dropped", "Subscription group g on stream a was dropped.", undecided},
		{rpc.FailedPrecondition, "maximum-subscribers-reached", "Maximum subscriptions reached for subscription group g on stream a.", failed},
		{rpc.FailedPrecondition, "stream-deleted", "Event stream '$system' is deleted.", deleted},
		{rpc.FailedPrecondition, "wrong-expected-version", "Delete failed due to WrongExpectedVersion.", failed},
		{rpc.Internal, "persistent-subscription-failed", "Subscription group beyond on stream $all failed", failed},
		{rpc.InvalidArgument, "maximum-append-size-exceeded", "Maximum Append Size of 1048576 Exceeded.", tooLarge},
		{rpc.InvalidArgument, "missing-required-metadata-property", "Required Metadata Property 'type' is missing", failed},
		{rpc.NotFound, "not-leader", "Leader info available", notLeader},
		{rpc.NotFound, "persistent-subscription-does-not-exist", "Subscription group g on stream a does not exist.", failed},
		{rpc.PermissionDenied, "access-denied", "Access Denied", denied},
		{rpc.ResourceExhausted, "", "Received message exceeds the maximum configured message size.", tooLarge},
		{rpc.Unauthenticated, "", "Unauthenticated", unauthenticated},
		{rpc.Unavailable, "", "Server Is Not Ready", notReady},
		{rpc.Unavailable, "", "Server not ready", notReady},
		{rpc.Unavailable, "", "Server Is Busy", busy},
		{rpc.Unknown, "", "No leader info available in response", notLeader},
		{rpc.Unknown, "", "Exception was thrown by handler.", undecided},
		{rpc.Unknown, "", "Unexpected ReadAllResult: Error >> Requested position 999999999999 is greater than writer checkpoint", failed},
		{rpc.Unknown, "", "Unexpected ReadAllResult: InvalidPosition", failed},
		{rpc.Unknown, "", "Unexpected ReadStreamResult: Error", failed},
	} {
		got, _ := kindOf(rpc.NewStatus(row.code, row.message, "exception", row.exception))
		require.Equal(t, row.want, got, row.message)
	}
}

func TestAppendErrorsOfRealServers(t *testing.T) {
	t.Parallel()
	const client = "event_store.client."
	conflict := func(current int64) messages.Request {
		m := failedAppend(messages.WrongExpectedVersion, textWrongVersion)
		m.HasCurrent, m.CurrentVersion = true, current
		return m
	}
	rejection := func(text string) messages.Request { return messages.Raw(messages.BadRequest, []byte(text)) }
	timeout := func(text string) messages.Request { return failedAppend(messages.CommitTimeout, text) }
	for _, row := range []struct {
		message, name, detail string // detail is encoded
		want                  messages.Request
		unavailable           bool
	}{
		{"WrongExpectedVersion", client + "WrongExpectedVersion", "\x08\x02\x18\x09", conflict(2), false},
		{"WrongExpectedVersion", client + "WrongExpectedVersion", "\x08\x00\x18\x09", conflict(0), false},
		{"WrongExpectedVersion", client + "WrongExpectedVersion", "\x12\x00\x18\x02", conflict(-1), false},
		{"StreamDeleted", client + "StreamDeleted", "\x0a\x03\x1a\x01a", failedAppend(messages.StreamDeleted, textDeleted), false},
		{"AccessDenied", client + "AccessDenied", "", failedAppend(messages.AccessDenied, textDenied), false},
		{"Timeout", client + "Timeout", "", timeout("Timeout"), false},
		{"Unknown", client + "Unknown", "", rejection("Unknown"), false},
		{"BadRequest", client + "BadRequest", "\x0a\x12Record is too big.", rejection(tcpext.TooLarge.Text("Record is too big.")), false},
		{"BadRequest", client + "BadRequest", "\x0a\x11Invalid stream ID", rejection("Invalid stream ID"), false},
		{
			"MaximumAppendSizeExceeded", client + "MaximumAppendSizeExceeded", "\x08\x80\x80\x40",
			rejection(tcpext.TooLarge.Text("the server allows appends of at most 1048576 bytes")), false,
		},
		{"Server Is Not Ready", "google.protobuf.Empty", "", timeout("Server Is Not Ready"), true},
		{"Server Is Busy", "google.protobuf.Empty", "", timeout("Server Is Busy"), true},
		{"No leader info available in response", "google.protobuf.Empty", "", timeout("No leader info available in response"), false},
	} {
		detail := &rpcpb.Status_Detail{TypeUrl: "type.googleapis.com/" + row.name, Value: []byte(row.detail)}
		encoded, err := proto.Marshal(&rpcpb.Status{Message: row.message, Details: []*rpcpb.Status_Detail{detail}})
		require.NoError(t, err)
		got, err := failureOf(encoded)
		require.Equal(t, []any{row.want, row.unavailable}, []any{got, err != nil}, row.message)
	}
}
