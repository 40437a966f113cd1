package eventstoretest

import (
	"fmt"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Frame is a copy of a frame that the proxy has received. An interceptor may retain it, and modifying it has no effect.
type Frame struct {
	Command         messages.Command
	ID              messages.ID
	FromServer      bool   // false if the client sent it
	Conn            int    // the connection, counted from 1 since Run
	Number          int    // the frame, counted from 1 for each connection and direction
	Login, Password string // empty if the frame has no credentials
	Body            []byte
}

// String summarizes the frame, without its body and password.
func (f *Frame) String() string {
	from := "client"
	if f.FromServer {
		from = "server"
	}
	return fmt.Sprintf("frame %d from the %s of connection %d: %s, %d bytes", f.Number, from, f.Conn, f.Command, len(f.Body))
}

// Fault tells the proxy what to do with a frame. The zero value is [Pass].
type Fault struct {
	kind    kind
	delay   time.Duration
	command messages.Command
	body    []byte
}

// kind is the action that a Fault applies to a frame.
type kind uint8

const (
	pass kind = iota
	drop
	delay
	duplicate
	replace
	answer
	cut
	cutAfter
)

var kindNames = [...]string{"pass", "drop", "delay", "duplicate", "replace", "answer", "cut", "cut after"}

var (
	// Pass forwards the frame.
	Pass = Fault{}
	// Drop discards the frame and keeps the connection open.
	Drop = Fault{kind: drop}
	// Duplicate forwards the frame twice.
	Duplicate = Fault{kind: duplicate}
	// Cut closes the connection before the frame. The receiver gets all earlier frames followed by EOF. The sender's
	// connection is reset, so it loses any data that it has not received yet.
	Cut = Fault{kind: cut}
	// CutAfter is like Cut, but forwards the frame first.
	CutAfter = Fault{kind: cutAfter}
)

// Delay forwards the frame after d. Later frames in the same direction of the connection wait behind it, as on a slow
// network.
func Delay(d time.Duration) Fault { return Fault{kind: delay, delay: d} }

// Replace forwards a different frame with the same correlation ID and credentials. The body is not copied.
func Replace(command messages.Command, body []byte) Fault {
	return Fault{kind: replace, command: command, body: body}
}

// Answer replies to the frame's sender with the same correlation ID, instead of forwarding the frame. The body is not
// copied.
func Answer(command messages.Command, body []byte) Fault {
	return Fault{kind: answer, command: command, body: body}
}

// NotReady replies to the frame like a server that is still starting. The client retries the request.
func NotReady() Fault { return notHandled(pb.NotHandled_NotReady) }

// TooBusy replies to the frame like an overloaded server. The client retries the request.
func TooBusy() Fault { return notHandled(pb.NotHandled_TooBusy) }

// NotAuthenticated replies to the frame like a server that rejects the credentials.
func NotAuthenticated() Fault { return Answer(messages.NotAuthenticated, []byte("Not Authenticated")) }

func notHandled(reason pb.NotHandled_NotHandledReason) Fault {
	body, err := messages.Of(messages.NotHandled, &pb.NotHandled{Reason: &reason}).AppendTo(nil)
	if err != nil {
		panic(err) // cannot happen with this message
	}
	return Answer(messages.NotHandled, body)
}
