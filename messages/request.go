package messages

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages/pb"
)

// Request is a message to send. It includes the command, since several commands use the same message.
type Request interface {
	// Command returns the command of the frame that carries this message.
	Command() Command
	// AppendTo appends the encoded body to b and returns the extended slice. It is called for each attempt while a lock
	// of the connection is held, so it must not block.
	AppendTo(b []byte) ([]byte, error)
}

// Reply is a received message. The function that returns it says how long Body is valid.
type Reply struct {
	Command Command
	Body    []byte
}

// Of returns a request whose body is a generated protobuf message, such as one of package [pb]. The request keeps m
// and encodes it for each attempt, so do not modify m until the call has ended.
func Of(c Command, m proto.Message) Request { return protoRequest{c, m} }

// Raw returns a request whose body is already encoded or is not protobuf, like that of Ping. The body is not copied,
// so do not modify it until the call has ended.
func Raw(c Command, body []byte) Request { return rawRequest{c, body} }

// Unmarshal decodes the body into a generated message. Missing required fields are zero.
func (r Reply) Unmarshal(m proto.Message) error {
	if err := (proto.UnmarshalOptions{AllowPartial: true}).Unmarshal(r.Body, m); err != nil {
		return fmt.Errorf("%w: %s: %w", ErrMalformed, r.Command, err)
	}
	return nil
}

// StreamOf returns the stream that a request names, "$all" for a read of all streams, or "" if it names none.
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

// protoRequest is a Request whose body is a generated protobuf message.
type protoRequest struct {
	command Command
	message proto.Message
}

func (r protoRequest) Command() Command { return r.command }

func (r protoRequest) AppendTo(b []byte) ([]byte, error) {
	return proto.MarshalOptions{}.MarshalAppend(b, r.message)
}

// rawRequest is a Request whose body is already encoded.
type rawRequest struct {
	command Command
	body    []byte
}

func (r rawRequest) Command() Command { return r.command }

func (r rawRequest) AppendTo(b []byte) ([]byte, error) { return append(b, r.body...), nil }
