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

// Nodes write the names of streams and groups into the trailers of some errors. Their web server allows only printable
// ASCII there, and replies with the HTTP status 500 for other names. The functions in this file find out which error
// that was. A proxy may send the same status for its own reasons, so they never conclude from a single reply.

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

// openAgain retries a gRPC call that involves a non-ASCII name and got the HTTP status 500. There are two possible
// causes: a general failure, or an error that the node could not send because trailers allow only ASCII.
//
// To rule out a general failure, openAgain first reads a stream with an ASCII name. If that works and the retry still
// gets 500, it returns hidden, the error that the node presumably tried to send. The caller must close the call.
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
// A node puts the stream's name into a trailer of this error. If the name is not ASCII, that fails, and the node sends
// the HTTP status 500 instead. No other read error has the name in a trailer, so we translate that 500 to errDeleted.
var errDeleted = rpc.NewStatus(rpc.FailedPrecondition, textDeleted, "exception", "stream-deleted")

// explainDelete works out why a delete with a non-ASCII name got the HTTP status 500, by reading the stream's last
// event number. It returns err if the stream shows no reason.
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
	// A soft delete also fails if the stream does not exist.
	case hasOtherVersion || lacksStream:
		return rpc.NewStatus(rpc.FailedPrecondition, textWrongVersion,
			"exception", "wrong-expected-version", "actual-version", strconv.FormatInt(last, 10))
	}
	return err
}

// groupExists reports whether a persistent subscription (group) exists. We use it to work out which error is behind an
// HTTP status 500 for a non-ASCII name. It first makes an unrelated read, and returns an error if that fails too,
// because the 500 may then have been a general failure.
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

// explainChange works out why creating, updating or deleting a group with a non-ASCII name got the HTTP status 500, by
// asking whether the group exists.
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

// explainJoin finds out why joining a group with a non-ASCII name got the HTTP status 500. A node sends that status
// when it cannot encode the name in an error, but a proxy may also send it for a passing failure. So explainJoin tries
// to join again. If that works, it returns the new call, which the caller must close. If it gets 500 again, it returns
// the error that the node could not send: the group is missing or full.
func (r *request) explainJoin(ctx context.Context, stream, group string, open func() (*call, error)) (*call, error) {
	exists, err := r.groupExists(ctx, stream, group)
	if kind, _ := kindOf(err); err != nil && kind != denied {
		return nil, err
	}

	// A repeated status 500 means that the group is either missing or full. If the user may not look up the group, we
	// cannot tell which, and report it as missing because that is more likely.
	hidden := errNoGroup
	if exists {
		hidden = errGroupFull
	}
	return r.openAgain(ctx, open, stream+group, hidden)
}
