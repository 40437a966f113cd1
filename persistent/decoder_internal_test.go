package persistent

import (
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func TestFrameDecoderConsumesOnlyValidMessages(t *testing.T) {
	// All bytes of an ID are equal, so that their order on the wire does not matter.
	idOf := func(b byte) uuid.UUID { return uuid.UUID(slices.Repeat([]byte{b}, 16)) }
	record := func(id uuid.UUID) *pb.EventRecord {
		return &pb.EventRecord{EventStreamId: new("orders"), EventId: id[:]}
	}
	encode := func(event, link *pb.EventRecord) []byte {
		body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(&pb.PersistentSubscriptionStreamEventAppeared{
			Event:      &pb.ResolvedIndexedEvent{Event: event, Link: link},
			RetryCount: proto.Int32(3),
		})
		require.NoError(t, err)
		return body
	}

	for _, test := range []struct {
		name string
		body []byte
		id   uuid.UUID
		err  error
	}{
		{"event", encode(record(idOf(1)), nil), idOf(1), nil},
		{"resolved link", encode(record(idOf(1)), record(idOf(2))), idOf(2), nil},
		{"link without target", encode(nil, record(idOf(2))), idOf(2), nil},
		{"no record", encode(nil, nil), uuid.Nil, eventstore.ErrProtocol},
		{"malformed", []byte{0xff}, uuid.Nil, eventstore.ErrProtocol},
	} {
		t.Run(test.name, func(t *testing.T) {
			var d frameDecoder
			frames := d.buffer(2)
			frames[0].Command = messages.PersistentSubscriptionStreamEventAppeared
			frames[0].Body = test.body
			frames[1].Command = messages.SubscriptionDropped
			d.setPending(2)

			m, size, err := d.next(frameFormat{})
			require.ErrorIs(t, err, test.err)
			if test.err != nil {
				require.True(t, d.hasMessage(), "the frame is still pending")
				return
			}

			require.Equal(t, test.id, m.id)
			require.Equal(t, 3, m.Retries)
			require.Len(t, test.body, size)
			require.Len(t, d.pending, 1)
			require.False(t, d.hasMessage())
		})
	}
}
