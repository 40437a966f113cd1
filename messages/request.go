package messages

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages/pb"
)

// Request is a message to send. It includes the command, since several commands use the same message.
type Request interface {
	// Command returns the command of the frame that has this message.
	Command() Command
	// AppendTo appends the encoded body to b and returns the extended slice. It is called for each attempt, with a lock
	// of the connection held, so it must not wait.
	AppendTo(b []byte) ([]byte, error)
}

// Reply is a received message. The function that returns it says how long Body is valid.
type Reply struct {
	Command Command
	Body    []byte
}

// Of returns a request with a generated message, of package pb or of the caller.
func Of(c Command, m proto.Message) Request { return protoRequest{c, m} }

// Raw returns a request with an encoded body, or with one that is not a protobuf message, as that of Ping.
func Raw(c Command, body []byte) Request { return rawRequest{c, body} }

// Unmarshal decodes the body into a generated message. Missing required fields are zero.
func (r Reply) Unmarshal(m proto.Message) error {
	if err := (proto.UnmarshalOptions{AllowPartial: true}).Unmarshal(r.Body, m); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrMalformed, r.Command, err)
	}
	return nil
}

// StreamOf returns the stream that a request names: "$all" for a read of all streams, and "" when the request names
// none.
func StreamOf(r Request) string {
	switch r := r.(type) {
	case *Append:
		return r.Stream
	case *StreamRead:
		return r.Stream
	case *EventRead:
		return r.Stream
	case *AllRead:
		return "$all"
	case protoRequest:
		switch m := r.message.(type) {
		case *pb.FilteredReadAllEvents, *pb.FilteredSubscribeToStream:
			return "$all"
		case interface{ GetEventStreamId() string }:
			return m.GetEventStreamId()
		}
	}
	return ""
}

type protoRequest struct {
	command Command
	message proto.Message
}

func (r protoRequest) Command() Command { return r.command }

func (r protoRequest) AppendTo(b []byte) ([]byte, error) {
	return proto.MarshalOptions{}.MarshalAppend(b, r.message)
}

type rawRequest struct {
	command Command
	body    []byte
}

func (r rawRequest) Command() Command { return r.command }

func (r rawRequest) AppendTo(b []byte) ([]byte, error) { return append(b, r.body...), nil }
