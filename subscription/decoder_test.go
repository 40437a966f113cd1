package subscription

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func TestLiveDecoder(t *testing.T) {
	frame := func(record *pb.EventRecord) []byte {
		body, err := proto.MarshalOptions{AllowPartial: true}.Marshal(&pb.StreamEventAppeared{Event: &pb.ResolvedEvent{Event: record}})
		require.NoError(t, err)
		return body
	}
	event := func(number int64, eventType string) []byte {
		return frame(&pb.EventRecord{EventNumber: &number, EventType: &eventType, EventId: make([]byte, 16)})
	}

	tests := []struct {
		name   string
		body   []byte
		isAll  bool
		number int64
		err    error
	}{
		{name: "an event", body: event(7, "placed"), number: 7},
		{name: "a tombstone", body: event(math.MaxInt64, "$streamDeleted"), err: eventstore.ErrStreamDeleted},
		{name: "an old tombstone", body: event(messages.DeletedNumber32, "$streamDeleted"), err: eventstore.ErrStreamDeleted},
		{name: "an event with its number", body: event(messages.DeletedNumber32, "placed"), number: messages.DeletedNumber32},
		{name: "a tombstone in $all", body: event(math.MaxInt64, "$streamDeleted"), isAll: true, number: math.MaxInt64},
		{name: "no record", body: frame(nil), err: eventstore.ErrProtocol},
		{name: "garbage", body: []byte{0xff}, err: eventstore.ErrProtocol},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			decoder := liveDecoder{isAll: tt.isAll}
			e, err := decoder.decode(tt.body)
			require.ErrorIs(t, err, tt.err)

			if err == nil {
				require.Equal(t, tt.number, e.Event.Number)
				require.Equal(t, tt.isAll, e.All)
			}
		})
	}
}
