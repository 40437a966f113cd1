package node

import (
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// The root package exports and documents these errors.
var (
	ErrArgument         = errors.New("invalid argument")
	ErrProtocol         = errors.New("unexpected reply")
	ErrNotAuthenticated = errors.New("not authenticated")
	ErrNotReady         = errors.New("the server is not ready")
	ErrBusy             = errors.New("the server is too busy")
	ErrNotLeader        = errors.New("the node is not the leader")
	ErrServerReadOnly   = errors.New("the node is read-only")
)

// errNoAnswer is the error for a gRPC call that timed out, say because packets were dropped. It wraps ErrBusy, because
// our gRPC adapter reports a timeout as a "too busy" reply.
var errNoAnswer = fmt.Errorf("the call got no answer from the server, because the network has failed or %w", ErrBusy)

// NotHandledError returns the error for the body of the reply NotHandled.
func NotHandledError(body []byte) error {
	var m pb.NotHandled
	if err := (messages.Reply{Command: messages.NotHandled, Body: body}).Unmarshal(&m); err != nil {
		return fmt.Errorf("%w: %w", ErrProtocol, err)
	}

	info := m.GetAdditionalInfo()
	switch m.GetReason() {
	case pb.NotHandled_NotReady:
		return withReason(ErrNotReady, info)
	case pb.NotHandled_TooBusy:
		// A real server never adds a message to this reply. Our gRPC adapter adds one when it reports a timeout.
		if len(info) > 0 {
			return withReason(errNoAnswer, info)
		}
		return ErrBusy
	case pb.NotHandled_NotLeader:
		return newRedirectError(ErrNotLeader, info)
	case pb.NotHandled_IsReadOnly:
		return newRedirectError(ErrServerReadOnly, info)
	}
	return fmt.Errorf("%w: NotHandled with reason %d", ErrProtocol, m.GetReason())
}

// withReason adds the reply's explanatory text to err, if there is one. Only our own gRPC adapter supplies such a text.
func withReason(err error, reason []byte) error {
	if len(reason) == 0 {
		return err
	}
	return fmt.Errorf("%w: %.300q", err, reason)
}

// redirectError is an ErrNotLeader or ErrServerReadOnly with the addresses of the leader. They are "" if the node does
// not know them.
type redirectError struct {
	err         error
	tcp, secure string
}

func (e *redirectError) Error() string {
	switch {
	case e.tcp != "":
		return fmt.Sprintf("%v: the leader is %s", e.err, e.tcp)
	case e.secure != "":
		return fmt.Sprintf("%v: the leader is %s with TLS", e.err, e.secure)
	}
	return e.err.Error()
}

func (e *redirectError) Unwrap() error { return e.err }

// newRedirectError adds the leader's addresses from a server's redirect to the error. It ignores invalid addresses.
func newRedirectError(rejection error, info []byte) error {
	var m pb.LeaderInfo
	if err := (messages.Reply{Command: messages.NotHandled, Body: info}).Unmarshal(&m); err != nil {
		return &redirectError{err: rejection}
	}

	address := func(host string, port int32) string {
		if host == "" || port < 1 || port > 65535 {
			return ""
		}
		return net.JoinHostPort(host, strconv.Itoa(int(port)))
	}
	return &redirectError{
		err:    rejection,
		tcp:    address(m.GetExternalTcpAddress(), m.GetExternalTcpPort()),
		secure: address(m.GetExternalSecureTcpAddress(), m.GetExternalSecureTcpPort()),
	}
}

// IsRedirect reports whether err comes from a reply that only a node of a cluster sends.
func IsRedirect(err error) bool { return errors.As(err, new(*redirectError)) }
