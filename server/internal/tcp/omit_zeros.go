package tcp

import (
	"encoding/binary"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// replyTypes maps each reply command to its protobuf type, so that its zero-valued fields can be stripped.
var replyTypes = map[messages.Command]proto.Message{
	messages.WriteEventsCompleted:                      &pb.WriteEventsCompleted{},
	messages.TransactionStartCompleted:                 &pb.TransactionStartCompleted{},
	messages.TransactionWriteCompleted:                 &pb.TransactionWriteCompleted{},
	messages.TransactionCommitCompleted:                &pb.TransactionCommitCompleted{},
	messages.DeleteStreamCompleted:                     &pb.DeleteStreamCompleted{},
	messages.ReadEventCompleted:                        &pb.ReadEventCompleted{},
	messages.ReadStreamEventsForwardCompleted:          &pb.ReadStreamEventsCompleted{},
	messages.ReadStreamEventsBackwardCompleted:         &pb.ReadStreamEventsCompleted{},
	messages.ReadAllEventsForwardCompleted:             &pb.ReadAllEventsCompleted{},
	messages.ReadAllEventsBackwardCompleted:            &pb.ReadAllEventsCompleted{},
	messages.FilteredReadAllEventsForwardCompleted:     &pb.FilteredReadAllEventsCompleted{},
	messages.FilteredReadAllEventsBackwardCompleted:    &pb.FilteredReadAllEventsCompleted{},
	messages.SubscriptionConfirmation:                  &pb.SubscriptionConfirmation{},
	messages.StreamEventAppeared:                       &pb.StreamEventAppeared{},
	messages.SubscriptionDropped:                       &pb.SubscriptionDropped{},
	messages.CheckpointReached:                         &pb.CheckpointReached{},
	messages.PersistentSubscriptionConfirmation:        &pb.PersistentSubscriptionConfirmation{},
	messages.PersistentSubscriptionStreamEventAppeared: &pb.PersistentSubscriptionStreamEventAppeared{},
	messages.CreatePersistentSubscriptionCompleted:     &pb.CreatePersistentSubscriptionCompleted{},
	messages.UpdatePersistentSubscriptionCompleted:     &pb.UpdatePersistentSubscriptionCompleted{},
	messages.DeletePersistentSubscriptionCompleted:     &pb.DeletePersistentSubscriptionCompleted{},
	// Newer servers call this message ScavengeDatabaseResponse. Its fields are compatible, so one type decodes both.
	messages.ScavengeDatabaseCompleted: &pb.ScavengeDatabaseCompleted{},
	messages.NotHandled:                &pb.NotHandled{},
}

// withoutZeros returns a copy of the frames without their zero-valued fields, as some EventStoreDB versions send them.
// It is a separate pass after encoding, so that it costs nothing when we imitate other versions.
func withoutZeros(frames []byte) []byte {
	out := make([]byte, 0, len(frames))
	for len(frames) > 0 {
		size := lengthSize + int(binary.LittleEndian.Uint32(frames))
		out = appendWithoutZeros(out, frames[:size])
		frames = frames[size:]
	}
	return out
}

func appendWithoutZeros(b, frame []byte) []byte {
	f, err := messages.ParseFrame(frame[lengthSize:])
	kind := replyTypes[f.Command]
	if err != nil || kind == nil {
		return append(b, frame...)
	}

	m := kind.ProtoReflect().New()
	if (proto.UnmarshalOptions{AllowPartial: true}).Unmarshal(f.Body, m.Interface()) != nil {
		return append(b, frame...)
	}
	clearZeros(m)

	start := len(b)
	b = messages.AppendFrameStart(b, f.Command, f.ID, nil)
	// Marshaling cannot fail, because the message was just unmarshaled.
	b, _ = proto.MarshalOptions{AllowPartial: true, Deterministic: true}.MarshalAppend(b, m.Interface())
	setLength(b[start:])
	return b
}

// clearZeros recursively clears the fields of m that have their default value. Nested messages are kept even if empty.
func clearZeros(m protoreflect.Message) {
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsList() && field.Message() != nil:
			for i := range value.List().Len() {
				clearZeros(value.List().Get(i).Message())
			}
		case field.IsList():
		case field.Message() != nil:
			clearZeros(value.Message())
		case value.Equal(field.Default()):
			m.Clear(field)
		}
		return true
	})
}
