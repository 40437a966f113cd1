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

// openAgain retries a gRPC call that got the HTTP status 500. That status may hide the real error, because a node
// cannot put a non-ASCII name into an error's trailer. If a read with an ASCII name works but the retry gets 500 again,
// openAgain returns the real error, which the caller supplies in the last argument. The caller must close the call.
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

// errDeleted reports a hard-deleted stream. We also use it when a read of a non-ASCII stream name gets the HTTP status
// 500. The node fails to put such a name into a trailer, and no other read error has the name there.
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

// groupExists reports whether a group exists, after a call for it got the HTTP status 500. It first checks that the
// node answers other calls.
func (r *request) groupExists(ctx context.Context, stream, group string) (bool, error) {
	if err := r.checkASCII(ctx); err != nil {
		return false, err
	}
	info, err := r.groupInfo(ctx, stream, group)
	return info != nil, err
}

// The values of the trailer "exception" for groups.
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

// explainJoin retries joining a group with a non-ASCII name after the HTTP status 500. It returns the new call, which
// the caller must close. If the status 500 repeats, it returns the error behind it: the group is missing or full.
func (r *request) explainJoin(ctx context.Context, stream, group string, open func() (*call, error)) (*call, error) {
	exists, err := r.groupExists(ctx, stream, group)
	if kind, _ := kindOf(err); err != nil && kind != denied {
		return nil, err
	}

	hidden := errNoGroup // if the user may not look up the group, we assume this likelier cause
	if exists {
		hidden = errGroupFull
	}
	return r.openAgain(ctx, open, stream+group, hidden)
}
