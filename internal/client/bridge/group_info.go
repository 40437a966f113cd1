package bridge

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// GetGroupInfo asks for the settings of a group. Only our client and its bridge know this command. The request names the
// group as a delete does. The reply has the next code, and an rpcpb.GroupInfo, which is empty if the group does not exist.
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

// groupInfoDenied is the reply to a user without permission. No protobuf message begins with this byte.
const groupInfoDenied = "\x00"

func (r *request) getGroupInfo(ctx context.Context) error {
	if !r.cfg.OwnClient {
		return fmt.Errorf("%s%s", Unsupported, r.command)
	}
	var m pb.DeletePersistentSubscription
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	info, err := r.groupInfo(ctx, m.GetEventStreamId(), m.GetSubscriptionGroupName())
	switch kind, _ := kindOf(err); {
	case err == nil:
		return r.answer(GetGroupInfo+1, info)
	case kind == denied:
		r.reply(r.id, messages.Raw(GetGroupInfo+1, []byte(groupInfoDenied)))
		return nil
	}
	return err
}

// groupInfo returns the settings and the statistics of a group, or nil if it does not exist.
func (r *request) groupInfo(ctx context.Context, stream, group string) (*rpcpb.GroupInfo, error) {
	name := &rpcpb.GroupName{Group: group, Source: &rpcpb.GroupName_Stream{Stream: streamName(stream)}}
	if r.isAll(stream) {
		name.Source = &rpcpb.GroupName_All{}
	}
	var reply rpcpb.GroupGetInfoReply
	err := r.unary(ctx, r.sender, serviceGroups+"GetInfo", &rpcpb.GroupGetInfo{Options: name}, &reply)
	if _, s := kindOf(err); mayHideError(err, stream, group) || s != nil && s.Trailer("exception") == exceptionNoGroup {
		return nil, nil
	}
	return reply.GetInfo(), err
}
