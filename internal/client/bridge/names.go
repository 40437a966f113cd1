package bridge

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// For some errors, the server puts the stream or group name into a gRPC trailer. Trailers allow only printable ASCII,
// so with any other name we get a bare HTTP 500 and the real error is lost. This file reconstructs that error. It
// always makes further requests first, because a 500 can also be a proxy's own failure.

// mayHideError reports whether err may be the HTTP status 500 that a node sends in place of the real error when one of
// the names is not printable ASCII.
func mayHideError(err error, names ...string) bool {
	e := asHTTPError(err)
	if e == nil || e.httpStatus != http.StatusInternalServerError {
		return false
	}
	all := strings.Join(names, "")
	return strings.Map(printable, all) != all
}

// checkASCII reads a stream with an ASCII name, and returns an error unless the node answers. If this read works, an
// earlier status 500 was probably caused by a non-ASCII name and not by a general failure.
func (r *request) checkASCII(ctx context.Context) error {
	control := &request{Bridge: r.Bridge, sender: r.sender}
	_, err := control.readOne(ctx, tcpext.LeaderQuestion, -1, false, nil)
	if kind, _ := kindOf(err); kind == denied {
		return nil
	}
	return err
}

// openAgain retries a gRPC call that failed with HTTP 500. On success, the caller must close the new call.
//
// A node cannot send an error that mentions a non-ASCII stream or group name, and sends a bare 500 instead. But a 500
// can also mean an outage, so we first check that an unrelated read works. If the retry still gets a 500, we blame the
// name. The caller passes its guess at the real error as the last argument, and we return that.
func (r *request) openAgain(ctx context.Context, open func() (*call, error), name string, hidden error) (*call, error) {
	if err := r.checkASCII(ctx); err != nil {
		return nil, err
	}

	c, err := open()
	if mayHideError(err, name) {
		return nil, hidden
	}
	return c, err
}

// errDeleted reports a hard-deleted stream.
//
// For a non-ASCII stream name, the node sends HTTP 500 instead, because it cannot put the name into a gRPC trailer. No
// other read error has the name in a trailer, so we translate such a 500 back to errDeleted.
var errDeleted = rpc.NewStatus(rpc.FailedPrecondition, textDeleted, "exception", "stream-deleted")

// explainDelete recovers the real error after deleting a stream with a non-ASCII name got HTTP 500. It looks up the
// stream's last event number to see why the delete would fail. If that explains nothing, it returns err.
func (r *request) explainDelete(ctx context.Context, m *pb.DeleteStream, err error) error {
	expected := m.GetExpectedVersion()
	last, readErr := r.lastNumber(ctx, m.GetEventStreamId())
	hasOtherVersion := expected >= expectNoStream && last != expected
	lacksStream := last == -1 && !m.GetHardDelete()
	switch kind, _ := kindOf(readErr); {
	case kind == denied:
		return rpc.NewStatus(rpc.FailedPrecondition, "the stream has a different version or is hard-deleted; "+
			"for a non-ASCII name, telling which requires permission to read the stream")
	case readErr != nil:
		return err
	case last == messages.DeletedNumber:
		return errDeleted
	// Soft-deleting a stream that does not exist is reported as a version conflict too.
	case hasOtherVersion || lacksStream:
		return rpc.NewStatus(rpc.FailedPrecondition, textWrongVersion,
			"exception", "wrong-expected-version", "actual-version", strconv.FormatInt(last, 10))
	}
	return err
}

// groupExists reports whether a persistent subscription group exists. If a group's name is not ASCII, the server cannot
// encode errors about it and sends HTTP 500, so we use this to infer the error. It first checks that an unrelated read
// works, and fails if not, because the 500 may then have been a general failure.
func (r *request) groupExists(ctx context.Context, stream, group string) (bool, error) {
	if err := r.checkASCII(ctx); err != nil {
		return false, err
	}
	info, err := r.groupInfo(ctx, stream, group)
	return info != nil, err
}

// The server reports these errors of persistent subscription groups in the gRPC trailer "exception".
const (
	exceptionNoGroup   = "persistent-subscription-does-not-exist"
	exceptionGroupFull = "maximum-subscribers-reached"
)

var (
	errNoGroup   = rpc.NewStatus(rpc.NotFound, "the group does not exist", "exception", exceptionNoGroup)
	errGroupFull = rpc.NewStatus(rpc.FailedPrecondition, "the group has reached its maximum number of consumers",
		"exception", exceptionGroupFull)
)

// explainChange recovers the real error after a failed create, update or delete of a group. The server cannot encode a
// non-ASCII name in an error, and sends HTTP 500 instead. We infer the error from whether the group exists.
func (r *request) explainChange(ctx context.Context, stream, group string, err error) error {
	exists, infoErr := r.groupExists(ctx, stream, group)
	switch creating := r.command == messages.CreatePersistentSubscription; {
	case infoErr != nil:
		return err
	case creating && exists:
		return rpc.NewStatus(rpc.AlreadyExists, "the group already exists")
	case !creating && !exists:
		return errNoGroup
	}
	return rpc.NewStatus(rpc.Internal,
		err.Error()+"; the server cannot send its reason for a non-ASCII name, so check the settings")
}

// explainJoin handles an HTTP 500 from joining a group with a non-ASCII name. It may be a proxy's temporary failure, so
// explainJoin joins again. On success, the caller must close the new call. A second 500 stands for an error that the
// node could not send, because gRPC trailers allow only ASCII. explainJoin then reports the group as missing or full.
func (r *request) explainJoin(ctx context.Context, stream, group string, open func() (*call, error)) (*call, error) {
	exists, err := r.groupExists(ctx, stream, group)
	if kind, _ := kindOf(err); err != nil && kind != denied {
		return nil, err
	}

	// Guess the error behind the 500. The group is either missing, or it exists and has reached its consumer limit. If
	// the user may not look up the group, we assume that it is missing, which is more likely.
	hidden := errNoGroup
	if exists {
		hidden = errGroupFull
	}
	return r.openAgain(ctx, open, stream+group, hidden)
}
