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

// Some server errors carry a stream or group name in a gRPC trailer, where only printable ASCII is allowed. For a name
// like "café", the server sends a bare HTTP 500 instead. This file reconstructs the lost error. A failing proxy can
// send a 500 too, so we always query the server again before we blame the name.

// mayHideError reports whether err is an HTTP 500 and one of the names is non-ASCII. The server cannot put such a name
// into a gRPC error, and sends a bare 500 instead. So err may stand for a more specific error.
func mayHideError(err error, names ...string) bool {
	e := asHTTPError(err)
	if e == nil || e.httpStatus != http.StatusInternalServerError {
		return false
	}
	all := strings.Join(names, "")
	return strings.Map(printable, all) != all
}

// checkASCII helps to tell whether an HTTP 500 was caused by a non-ASCII name or by an outage. It reads a stream with a
// plain ASCII name, and returns an error if the node does not answer that either.
func (r *request) checkASCII(ctx context.Context) error {
	control := &request{Bridge: r.Bridge, sender: r.sender}
	_, err := control.readOne(ctx, tcpext.LeaderQuestion, -1, false, nil)
	if kind, _ := kindOf(err); kind == denied {
		return nil
	}
	return err
}

// openAgain retries a call that got an HTTP 500, to rule out a brief outage. On success, the caller must close it.
func (r *request) openAgain(ctx context.Context, open func() (*call, error), name string, hidden error) (*call, error) {
	if err := r.checkASCII(ctx); err != nil {
		return nil, err
	}
	c, err := open()
	if mayHideError(err, name) {
		// We got HTTP 500 again although the server is up. So the cause is the non-ASCII name, which the server cannot
		// put into an error reply. Return the caller's guess at the error that the server meant to send.
		return nil, hidden
	}
	return c, err
}

// errDeleted is the error for reading a permanently deleted stream. We also use it when a read of a non-ASCII stream
// name gets HTTP 500. The server cannot put such a name into this error, and no other read error has that problem.
var errDeleted = rpc.NewStatus(rpc.FailedPrecondition, textDeleted, "exception", "stream-deleted")

// explainDelete works out why a stream could not be deleted. For a non-ASCII name the server sends only HTTP 500, so we
// infer the reason from the stream's last event number. If that explains nothing, it returns err.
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

// groupExists reports whether a consumer group exists. It returns an error if the server is down.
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

// explainChange works out why creating, updating or deleting a consumer group failed with a bare HTTP 500. It guesses
// the real error from whether the group exists.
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

// explainJoin handles a bare HTTP 500 from joining a consumer group. It retries once, in case a proxy had a brief
// outage. If the 500 repeats, it returns its best guess at the real error. On success, the caller must close the call.
func (r *request) explainJoin(ctx context.Context, stream, group string, open func() (*call, error)) (*call, error) {
	exists, err := r.groupExists(ctx, stream, group)
	if kind, _ := kindOf(err); err != nil && kind != denied {
		return nil, err
	}

	// Guess which error the HTTP 500 stands for. There are only two candidates: the group is missing, or it is full.
	hidden := errNoGroup // "missing" is more common, so it is also our guess if the lookup was denied
	if exists {
		hidden = errGroupFull
	}
	return r.openAgain(ctx, open, stream+group, hidden)
}
