package tcpext

import (
	"fmt"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"

	"google.golang.org/protobuf/proto"

	"google.golang.org/protobuf/encoding/protowire"
)

// These are protobuf fields that we add to the database's TCP messages. They describe a consumer group on $all, the log
// of all events. Only gRPC supports such groups, so our adapter translates the fields into gRPC calls.
const (
	fieldCommit  = 3 + iota // the field for Position.Commit
	fieldPrepare            // is the number of the protobuf field that carries Position.Prepare
	fieldFilter             // the field for the event filter, in a request to create or update a group
)

// fieldStartAndFilter is the number of the protobuf field in which a request carries the start position and filter of
// a consumer group on $all. No version of the TCP protocol uses this number.
const fieldStartAndFilter = 1000

// AddStartAndFilter completes a request that creates or updates a group on $all. from is -1/-1 for the end, and filter
// may be nil.
func AddStartAndFilter(m proto.Message, from Position, filter *pb.Filter) {
	fields := AppendPosition(nil, from)
	if filter != nil {
		encoded, _ := proto.Marshal(filter) // fails only if a required field is missing, and we set them all
		fields = wire.AppendBytes(fields, fieldFilter, encoded)
	}
	m.ProtoReflect().SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, fieldStartAndFilter, protowire.BytesType), fields))
}

// StartAndFilter is the inverse of AddStartAndFilter.
func StartAndFilter(m proto.Message) (from Position, filter *pb.Filter, err error) {
	unknown := m.ProtoReflect().GetUnknown()
	number, _, n := protowire.ConsumeTag(unknown)
	if number != fieldStartAndFilter {
		return from, nil, fmt.Errorf("%w: a group on $all has no start position; use package persistent", messages.ErrMalformed)
	}

	fields, _ := protowire.ConsumeBytes(unknown[n:])
	f := wire.Fields{Rest: fields}
	for f.Next() {
		if f.Is(fieldFilter, wire.Text) {
			filter = new(pb.Filter)
			f.Err = proto.Unmarshal(f.Bytes, filter)
		}
	}
	return PositionIn(fields), filter, f.Err
}

// AppendPosition appends the position of an event to the encoded event of a group.
func AppendPosition(b []byte, p Position) []byte {
	return wire.AppendInt(wire.AppendInt(b, fieldCommit, p.Commit), fieldPrepare, p.Prepare)
}

// PositionIn returns the position in an encoded event of a group, or in the fields that AddStartAndFilter adds.
func PositionIn(body []byte) (p Position) {
	for f := (wire.Fields{Rest: body}); f.Next(); {
		switch {
		case f.Is(fieldCommit, wire.Varint):
			p.Commit = int64(f.Number)
		case f.Is(fieldPrepare, wire.Varint):
			p.Prepare = int64(f.Number)
		}
	}
	return p
}

// GetGroupInfo asks for the settings of a group. The request has the same fields as the request to delete a group. The
// reply has the command GetGroupInfo+1. Its body is an rpcpb.GroupInfo, or empty if the group does not exist.
const GetGroupInfo messages.Command = 0xE3

// GroupInfoRequest returns the request GetGroupInfo.
func GroupInfoRequest(stream, group string) messages.Request {
	return messages.Of(GetGroupInfo, &pb.DeletePersistentSubscription{EventStreamId: &stream, SubscriptionGroupName: &group})
}

// ParseGroupInfo decodes the reply to GetGroupInfo. The result is nil if the group does not exist.
func ParseGroupInfo(body []byte) (info *rpcpb.GroupInfo, denied bool, err error) {
	if len(body) == 0 || string(body) == groupInfoDenied {
		return nil, len(body) > 0, nil
	}
	info = new(rpcpb.GroupInfo)
	return info, false, proto.Unmarshal(body, info)
}

// groupInfoDenied is the reply body for a user who may not see a consumer group's settings. It cannot be mistaken for
// the settings, because no protobuf message begins with a zero byte.
const groupInfoDenied = "\x00"

// GroupInfoReply returns the reply to GetGroupInfo. info is nil if the group does not exist.
func GroupInfoReply(info *rpcpb.GroupInfo, denied bool) messages.Request {
	if denied {
		return messages.Raw(GetGroupInfo+1, []byte(groupInfoDenied))
	}
	return messages.Of(GetGroupInfo+1, info)
}
