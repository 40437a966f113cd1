package bridge

import (
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// isAll reports whether a request is for a group on $all. Other clients name a stream, as they do over TCP.
func (b *Bridge) isAll(stream string) bool { return b.cfg.OwnClient && stream == "$all" }

// startAndFilter returns the gRPC options for a request that creates or updates a group on $all.
func (b *Bridge) startAndFilter(m proto.Message) (*rpcpb.GroupChange_OnAll, error) {
	from, filter, err := tcpext.StartAndFilter(m)
	if err != nil {
		return nil, err
	}
	all := &rpcpb.GroupChange_OnAll{Selection: &rpcpb.GroupChange_OnAll_NoFilter{}}
	if filter != nil {
		all.Selection = &rpcpb.GroupChange_OnAll_Filter{Filter: b.filterOf(filter, serverPage)}
	}
	switch from {
	case Position{}:
		all.From = &rpcpb.GroupChange_OnAll_Start{}
	case endOfAll:
		all.From = &rpcpb.GroupChange_OnAll_End{}
	default:
		all.From = &rpcpb.GroupChange_OnAll_Position{Position: &rpcpb.Position{Commit: uint64(from.Commit), Prepare: uint64(from.Prepare)}}
	}
	return all, nil
}
