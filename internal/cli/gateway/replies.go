package gateway

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

var errNotLeader = errors.New("the node is not the leader")

// Write sends the frames of the bridge to the client. The bridge writes only whole frames, without credentials.
func (s *session) Write(b []byte) (int, error) {
	var out []byte // what the client gets for b[:done]
	var answered []messages.ID
	var done, end int
	for start := 0; start < len(b); start = end {
		end = start + prefixSize + int(binary.LittleEndian.Uint32(b[start:]))
		f, err := messages.ParseFrame(b[start+prefixSize : end])
		if err != nil {
			return 0, err
		}
		changed := !s.wide.Load() && narrow(&f)
		if f.Command == messages.NotAuthenticated { // some clients have no type for this error, so programs compare the text
			f.Body, changed = []byte("Not Authenticated"), true
		}
		if id, ok := s.appends.clientID(f.ID); ok {
			answered, f.ID, changed = append(answered, f.ID), id, true
		}
		if s.endIfNotLeader(&f) {
			out, done = append(out, b[done:start]...), end
		} else if changed {
			out, _ = messages.AppendFrame(append(out, b[done:start]...), f.ID, nil, messages.Raw(f.Command, f.Body)) // it is small, or no larger than before
			done = end
		}
	}
	if done == 0 {
		out = b
	} else {
		out = append(out, b[done:]...)
	}
	err := s.write(out)
	for _, id := range answered {
		s.appends.release(id)
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// endIfNotLeader ends the session if a reply says that the node does not lead. The client must not get such a reply,
// because it would connect to the HTTP port of the leader. It repeats the request on its next connection.
func (s *session) endIfNotLeader(f *messages.Frame) bool {
	if f.Command != messages.NotHandled {
		return false
	}
	var m pb.NotHandled
	if proto.Unmarshal(f.Body, &m) != nil || m.GetReason() != pb.NotHandled_NotLeader {
		return false
	}
	var info pb.LeaderInfo
	leader := redirect{instances: s.bridge.Instances()}
	if proto.Unmarshal(m.GetAdditionalInfo(), &info) == nil && info.GetHttpAddress() != "" {
		leader.addr = net.JoinHostPort(info.GetHttpAddress(), strconv.Itoa(int(info.GetHttpPort())))
	}
	s.g.nodes.notLeader(s.node, leader)
	s.end(errNotLeader)
	return true
}

// numbered has the replies that can have the number of a tombstone.
var numbered = map[messages.Command]proto.Message{
	messages.ReadEventCompleted:                        (*pb.ReadEventCompleted)(nil),
	messages.ReadStreamEventsForwardCompleted:          (*pb.ReadStreamEventsCompleted)(nil),
	messages.ReadStreamEventsBackwardCompleted:         (*pb.ReadStreamEventsCompleted)(nil),
	messages.ReadAllEventsForwardCompleted:             (*pb.ReadAllEventsCompleted)(nil),
	messages.ReadAllEventsBackwardCompleted:            (*pb.ReadAllEventsCompleted)(nil),
	messages.FilteredReadAllEventsForwardCompleted:     (*pb.FilteredReadAllEventsCompleted)(nil),
	messages.FilteredReadAllEventsBackwardCompleted:    (*pb.FilteredReadAllEventsCompleted)(nil),
	messages.SubscriptionConfirmation:                  (*pb.SubscriptionConfirmation)(nil),
	messages.StreamEventAppeared:                       (*pb.StreamEventAppeared)(nil),
	messages.PersistentSubscriptionConfirmation:        (*pb.PersistentSubscriptionConfirmation)(nil),
	messages.PersistentSubscriptionStreamEventAppeared: (*pb.PersistentSubscriptionStreamEventAppeared)(nil),
}

// encodedDeleted is the number of a tombstone as protobuf encodes it.
var encodedDeleted = binary.AppendUvarint(nil, uint64(messages.DeletedNumber))

// narrow gives a reply the number that a tombstone has for clients with 32-bit event numbers. All other numbers have
// the same bytes for both kinds of client. It reports whether it has replaced the body.
func narrow(f *messages.Frame) bool {
	kind := numbered[f.Command]
	if kind == nil || headSize-prefixSize+len(f.Body) > messages.MaxFrame || !bytes.Contains(f.Body, encodedDeleted) {
		return false
	}
	m := kind.ProtoReflect().New()
	if (messages.Reply{Command: f.Command, Body: f.Body}).Unmarshal(m.Interface()) != nil {
		return false
	}
	narrowFields(m)
	body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(m.Interface())
	if err == nil {
		f.Body = body
	}
	return err == nil
}

// narrowFields changes each field with the number of a tombstone. No position or time is so large.
func narrowFields(m protoreflect.Message) {
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.IsList(): // these replies have only lists of events
			for i := range v.List().Len() {
				narrowFields(v.List().Get(i).Message())
			}
		case field.Kind() == protoreflect.MessageKind:
			narrowFields(v.Message())
		case field.Kind() == protoreflect.Int64Kind && v.Int() == messages.DeletedNumber:
			m.Set(field, protoreflect.ValueOfInt64(messages.DeletedNumber32))
		}
		return true
	})
}
