package eventstore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// Errors of the client and its connection.
var (
	// ErrClosed says that the client is closed, or that Shutdown was called.
	ErrClosed = transport.ErrClosed
	// ErrConnectionLost says that the connection was lost during the operation.
	ErrConnectionLost = conn.ErrLost
	// ErrRefused is returned by Connect, without retries, when the port speaks another protocol than the target, when
	// the server is too old for gRPC, when only one side uses TLS, or when the certificate of the server is not accepted.
	ErrRefused = conn.ErrRefused
	// ErrTimeout says that an attempt got no reply within the time of WithTimeout.
	ErrTimeout = conn.ErrTimeout
	// ErrRetriesExhausted says that a call has failed as often as WithMaxAttempts allows. The error also wraps the last
	// failure.
	ErrRetriesExhausted = transport.ErrRetriesExhausted
	// ErrOverflow says that a subscription received more than its window holds, because the program did not take it in
	// time.
	ErrOverflow = transport.ErrOverflow
	// ErrArgument says that an argument or an option is not valid. Nothing was sent.
	ErrArgument = transport.ErrArgument
	// ErrTooLarge says that an event, a request or a reply is larger than the protocol allows. A request that is too
	// large is not sent. A reply that is too large stays so when the call is repeated. Over gRPC, the server also
	// refuses an append that is larger than its option MaxAppendSize, and a proxy may have a limit too.
	ErrTooLarge = transport.ErrTooLarge
	// ErrQueueFull says that as many calls wait as WithQueue allows. Nothing was sent.
	ErrQueueFull = transport.ErrQueueFull
	// ErrDisconnected says that the client has no connection, and does not wait for one because of WithFailFast. It
	// also matches ErrConnectionLost.
	ErrDisconnected = transport.ErrDisconnected
	// ErrReadOnly says that the client has the option WithReadOnly. Nothing was sent.
	ErrReadOnly = transport.ErrReadOnly
	// ErrProtocol says that the server sent a reply that does not belong to the request or cannot be decoded.
	ErrProtocol = transport.ErrProtocol
	// ErrHistoryChanged says that the server no longer has the events before the checkpoint of a subscription or a
	// listener, and has others in their place. The database was restored from a backup or replaced, or a leader has lost
	// events. Events that were truncated, deleted or scavenged do not cause it.
	ErrHistoryChanged = errors.New("the history before the checkpoint has changed")
)

// Errors that the server reports.
var (
	// ErrWrongExpectedVersion says that the last event of the stream is not the expected one. See
	// WrongExpectedVersionError.
	ErrWrongExpectedVersion = errors.New("wrong expected version")
	// ErrStreamNotFound says that the stream does not exist or is soft-deleted.
	ErrStreamNotFound = errors.New("stream not found")
	// ErrStreamDeleted says that the stream is hard-deleted.
	ErrStreamDeleted = errors.New("stream deleted")
	// ErrEventNotFound says that the stream has no event with this number. It is not written yet, or it is truncated.
	ErrEventNotFound = errors.New("event not found")
	// ErrAccessDenied says that the user does not have the necessary rights.
	ErrAccessDenied = transport.ErrAccessDenied
	// ErrNotAuthenticated says that the server does not accept the password, the token or the user certificate.
	ErrNotAuthenticated = transport.ErrNotAuthenticated
	// ErrNotReady says that the server or its cluster is starting or stopping, and does not accept requests.
	ErrNotReady = transport.ErrNotReady
	// ErrBusy says that the server is too busy.
	ErrBusy = transport.ErrBusy
	// ErrNotLeader says that the request needs the leader of the cluster, and the node is not the leader.
	ErrNotLeader = transport.ErrNotLeader
	// ErrInvalidTransaction says that the server does not know the transaction, or has no transactions. Over
	// gRPC, each request of a transaction fails with it.
	ErrInvalidTransaction = errors.New("invalid transaction")
	// ErrMetadata says that the stored metadata or system settings are not valid.
	ErrMetadata = errors.New("malformed metadata")
	// ErrServerReadOnly says that the node does not accept writes.
	ErrServerReadOnly = transport.ErrServerReadOnly
)

// OpError records the operation, the stream, the server and the number of attempts of a failed call.
type OpError struct {
	Op       string // the operation: "append", "read", ...
	Stream   string // "" if the operation has no stream
	Addr     string // the server of the last attempt; "" if there was no attempt
	Attempts int    // how often the request was sent
	Unknown  bool   // the server may have applied the write; see MaybeApplied
	Err      error
}

// connectError is the Err of a failed Connect. The text of the OpError contains the time.
type connectError struct {
	error
	took time.Duration
}

func (e connectError) Unwrap() error { return e.error }

// shortened returns a text for an error message. The name of a stream can have megabytes.
func shortened(s string) string {
	const most = 200
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}

// Error returns the operation, the stream, the server, the cause and the number of attempts.
func (e *OpError) Error() string {
	var b strings.Builder
	b.WriteString(e.Op)
	if e.Stream != "" {
		fmt.Fprintf(&b, " %q", shortened(e.Stream))
	}
	switch {
	case e.Addr == "":
	case e.Op == "connect":
		b.WriteString(" to " + e.Addr)
	default:
		b.WriteString(" at " + e.Addr)
	}
	b.WriteString(": ")
	b.WriteString(e.Err.Error())
	b.WriteString(e.hint())
	var notes []string
	if e.Attempts > 1 {
		attempts := fmt.Sprintf("%d attempts", e.Attempts)
		if failed, ok := e.Err.(connectError); ok { //nolint:errorlint // only the direct cause has the time of these attempts
			attempts += fmt.Sprintf(" in %v", failed.took.Round(100*time.Millisecond))
		}
		notes = append(notes, attempts)
	}
	if e.Unknown {
		notes = append(notes, "may have been applied")
	}
	if len(notes) > 0 {
		b.WriteString(" (" + strings.Join(notes, ", ") + ")")
	}
	return b.String()
}

// hint explains why access to a system stream was denied, or why the stream of a projection or an index does not
// exist. If an OpError wraps another one that names a stream, only the inner one has the hint.
func (e *OpError) hint() string {
	var inner *OpError
	if !strings.HasPrefix(e.Stream, "$") || errors.As(e.Err, &inner) && inner.Stream != "" {
		return ""
	}
	hint := ""
	switch {
	case errors.Is(e.Err, ErrAccessDenied) && e.Stream == AllStreams:
		return allStreamsHint
	case index.IsName(e.Stream) && (errors.Is(e.Err, ErrAccessDenied) || errors.Is(e.Err, ErrStreamNotFound)):
		return fmt.Sprintf(indexHint, shortened(e.Stream))
	case errors.Is(e.Err, ErrAccessDenied):
		hint = systemStreamHint
	case !errors.Is(e.Err, ErrStreamNotFound):
		return ""
	}
	if projection := index.ProjectionOf(e.Stream); projection != "" {
		hint += fmt.Sprintf(projectionHint, projection)
	}
	return hint
}

// projectionHint is for users whose server does not run the system projections.
const projectionHint = " (the projection %s writes this stream; if it stays empty, start the server with its system projections: " +
	"RunProjections=System and StartStandardProjections=true, or eventstore serve --projections system)"

// indexHint is for users who take an index for a stream.
const indexHint = " (an index is not a stream: read or follow $all with the filter StreamPrefix(%q))"

// allStreamsHint is for users who read $all without being administrators.
const allStreamsHint = " ($all is for administrators, unless its metadata or the system settings say otherwise)"

// systemStreamHint is for users who read the stream of a category before it has its first event.
const systemStreamHint = " (streams whose names begin with $ are for administrators, unless their metadata or the system settings " +
	"say otherwise; a projection writes the metadata of its stream with the first event)"

// Unwrap returns Err.
func (e *OpError) Unwrap() error { return e.Err }

// WrongExpectedVersionError is an ErrWrongExpectedVersion with the expected and the actual version.
type WrongExpectedVersionError struct {
	Stream   string
	Expected ExpectedVersion
	// Actual is the number of the last event. It is NoStream if there is none, and Any if it is unknown, as with
	// servers before 4.0.
	Actual ExpectedVersion
}

// Error returns the expected and, if known, the actual version.
func (e *WrongExpectedVersionError) Error() string {
	text := ErrWrongExpectedVersion.Error()
	switch e.Expected {
	case Any: // the version that a transaction expects is unknown after ContinueTransaction
		return text
	case NoStream:
		text += ": expected no events"
	case StreamExists:
		text += ": expected an existing stream"
	default:
		text += fmt.Sprintf(": expected %d", e.Expected)
	}
	if e.Actual == Any {
		return text
	}
	if e.Actual == NoStream {
		return text + ", but the stream has no events"
	}
	return fmt.Sprintf("%s, but the last event has the number %d", text, e.Actual)
}

// Is makes errors.Is(err, ErrWrongExpectedVersion) true.
func (e *WrongExpectedVersionError) Is(target error) bool { return target == ErrWrongExpectedVersion }

// ServerError is a refusal with a text of the server: the reply BadRequest, or a read that failed on the server.
type ServerError struct {
	Command messages.Command // of the request, or BadRequest
	Message string
}

// Error returns the command and the text of the server.
func (e *ServerError) Error() string {
	return fmt.Sprintf("the server refused %s: %s", e.Command, strings.TrimSpace(e.Message))
}

// Is makes the error match ErrTooLarge if a server or a proxy has refused the size of a request over gRPC,
// ErrAccessDenied if a proxy has denied it, ErrStreamNotFound if an index does not exist, ErrArgument if the embedded
// server has given up on the pattern of a filter, and errors.ErrUnsupported if the request is not possible over gRPC.
func (e *ServerError) Is(target error) bool {
	reason, _ := tcpext.ParseReason(e.Message)
	return target == transport.ErrBadRequest && e.Command == messages.BadRequest || // for the packages of this module
		target == transport.ErrPatternRefused && servertext.RefusesKnownFilter(e.Message) ||
		target == transport.ErrMayPass && reason == tcpext.SubscriptionFailed ||
		target == ErrArgument && servertext.RefusesPattern(e.Message) ||
		target == ErrStreamNotFound && reason == tcpext.NoIndex ||
		target == ErrTooLarge && reason == tcpext.TooLarge ||
		target == ErrAccessDenied && reason == tcpext.Denied ||
		target == errors.ErrUnsupported && reason == tcpext.Unsupported
}

// MaybeApplied reports whether a write that failed with err may have been stored. That is so when the client sent the
// write and got no reply, or a reply that does not say. It is safe to append the same events again with the same ids
// and an exact expected version.
func MaybeApplied(err error) bool {
	var op *OpError
	return errors.As(err, &op) && op.Unknown
}

// Retryable reports whether the same call may succeed later. That is so after a lost connection, after a timeout, and
// when the server or the client is too busy. It is not so when the server has refused the request, when an argument is
// not valid, and when the context of the caller has ended.
func Retryable(err error) bool {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return false
	}
	for _, target := range []error{ErrConnectionLost, ErrTimeout, ErrNotReady, ErrBusy, ErrNotLeader, ErrOverflow, ErrQueueFull} {
		if errors.Is(err, target) {
			return true
		}
	}
	return false
}

// errorTypes lets the transport return errors of the types that this package declares.
var errorTypes = transport.Errors{
	Failed:  func(op string, f transport.Failure) error { return newOpError(op, "", f) },
	Refused: func(message string) error { return &ServerError{Command: messages.BadRequest, Message: message} },
}

func newOpError(op, stream string, f transport.Failure) *OpError {
	return &OpError{Op: op, Stream: stream, Addr: f.Addr, Attempts: f.Attempts, Unknown: f.Unknown, Err: f.Err}
}

// callError returns the error of an operation whose call has failed, or whose reply is a refusal.
func callError(call *transport.Call, op, stream string, err error) *OpError {
	return newOpError(op, stream, call.Failure(err))
}

func argument(format string, args ...any) error { return transport.Argument(format, args...) }

// resultError returns the error for the result of a write, and nil for success.
func resultError(r messages.OperationResult, message string) error {
	switch r {
	case messages.Success:
		return nil
	case messages.WrongExpectedVersion:
		return ErrWrongExpectedVersion
	case messages.StreamDeleted:
		return ErrStreamDeleted
	case messages.AccessDenied:
		return ErrAccessDenied
	case messages.InvalidTransaction:
		if reason, what := tcpext.ParseReason(message); reason == tcpext.Unsupported {
			return fmt.Errorf("%w: %w over gRPC: %s", ErrInvalidTransaction, errors.ErrUnsupported, what)
		}
		return fmt.Errorf("%w: %s", ErrInvalidTransaction, message)
	}
	if err := transport.ResultTimeout(r, message); err != nil {
		return err
	}
	return fmt.Errorf("%w: result %s %s", ErrProtocol, r, message)
}

// PanicError says that a handler of package listener or persistent, or the function of WithCredentialsFunc or
// WithTokenFunc, has panicked.
type PanicError struct {
	Value any    // the argument of panic
	Stack []byte // of the goroutine that panicked, as debug.Stack returns it
}

// Error returns the value without the stack.
func (e *PanicError) Error() string { return fmt.Sprintf("the handler panicked: %v", e.Value) }

// Unwrap returns the value if it is an error, and nil otherwise.
func (e *PanicError) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}
