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

// Write sends the bridge's replies to the client, and rewrites those that a third-party client would not understand. b
// must consist of whole frames without credentials, which is all that the bridge writes.
func (s *session) Write(b []byte) (int, error) {
	var out []byte // the rewritten version of b[:done]
	var answered []messages.ID
	var done, end int
	for start := 0; start < len(b); start = end {
		end = start + prefixSize + int(binary.LittleEndian.Uint32(b[start:]))
		f, err := messages.ParseFrame(b[start+prefixSize : end])
		if err != nil {
			return 0, err
		}

		changed := !s.uses64BitNumbers.Load() && narrow(&f)
		// Use a real server's exact text. Some clients have no type for this error, so applications compare the text.
		if f.Command == messages.NotAuthenticated {
			f.Body = []byte("Not Authenticated")
			changed = true
		}
		if id, ok := s.appends.clientID(f.ID); ok {
			answered = append(answered, f.ID)
			f.ID = id
			changed = true
		}

		if s.disconnectIfNotLeader(&f) {
			out = append(out, b[done:start]...)
			done = end
		} else if changed {
			// Ignore the "too large" error. Our changes above never grow a frame, except for one short error text.
			out, _ = messages.AppendFrame(append(out, b[done:start]...), f.ID, nil, messages.Raw(f.Command, f.Body))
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

// disconnectIfNotLeader disconnects the client and returns true if f is a "not the leader" reply. The client will
// reconnect and resend its request. Don't forward such a reply, or the client would switch to the leader's HTTP port,
// which does not speak its protocol.
func (s *session) disconnectIfNotLeader(f *messages.Frame) bool {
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
	s.cancel(errNotLeader)
	return true
}

// repliesWithTombstones maps each reply that can contain a tombstone's event number to its protobuf type.
var repliesWithTombstones = map[messages.Command]proto.Message{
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

// encodedDeleted is the protobuf form of the "stream deleted" event number. Only replies that contain it need decoding.
var encodedDeleted = binary.AppendUvarint(nil, uint64(messages.DeletedNumber))

// narrow adapts a reply for a client with 32-bit event numbers, and reports whether it replaced the body. Only a
// tombstone's number has to change, because all other numbers are encoded the same in 32 and 64 bits.
func narrow(f *messages.Frame) bool {
	kind := repliesWithTombstones[f.Command]
	if kind == nil || headSize-prefixSize+len(f.Body) > messages.MaxFrame || !bytes.Contains(f.Body, encodedDeleted) {
		return false
	}

	m := kind.ProtoReflect().New()
	if (messages.Reply{Command: f.Command, Body: f.Body}).Unmarshal(m.Interface()) != nil {
		return false
	}

	narrowFields(m)
	body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(m.Interface())
	if err != nil {
		return false
	}
	f.Body = body
	return true
}

// narrowFields replaces the special event number that means "stream deleted" with its 32-bit form, everywhere in m. It
// can safely check every int64 field, because no position or timestamp ever reaches that huge value.
func narrowFields(m protoreflect.Message) {
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.IsList(): // every list in these replies holds events, so each element is a message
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
