package bridge

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
)

func TestIsLeaderIn(t *testing.T) {
	member := func(host string, state rpcpb.Gossip_State) *rpcpb.Gossip_Member {
		return &rpcpb.Gossip_Member{State: state, Http: &rpcpb.Gossip_Address{Host: host, Port: 2113}}
	}
	const leader, follower = rpcpb.Gossip_Leader, rpcpb.Gossip_Follower
	for name, tt := range map[string]struct {
		members []*rpcpb.Gossip_Member
		want    bool
	}{
		"it leads":                   {[]*rpcpb.Gossip_Member{member("b", follower), member("a", leader)}, true},
		"it follows":                 {[]*rpcpb.Gossip_Member{member("b", leader), member("a", follower)}, false},
		"it resigns":                 {[]*rpcpb.Gossip_Member{member("a", rpcpb.Gossip_ResigningLeader)}, false},
		"it has another address":     {[]*rpcpb.Gossip_Member{member("b", leader)}, false},
		"all nodes have one address": {[]*rpcpb.Gossip_Member{member("a", leader), member("a", follower)}, false},
		"it refuses gossip":          {nil, false},
	} {
		require.Equal(t, tt.want, isLeaderIn(&rpcpb.Gossip{Members: tt.members}, "a:2113"), name)
	}
}
