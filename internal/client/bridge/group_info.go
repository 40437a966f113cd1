package bridge

import (
	"context"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages/pb"
)

func (r *request) getGroupInfo(ctx context.Context) error {
	var m pb.DeletePersistentSubscription
	if err := r.unmarshal(&m); err != nil {
		return err
	}
	info, err := r.groupInfo(ctx, m.GetEventStreamId(), m.GetSubscriptionGroupName())
	kind, _ := kindOf(err)
	if err != nil && kind != denied {
		return err
	}
	r.reply(r.id, tcpext.GroupInfoReply(info, kind == denied))
	return nil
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
