package health

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/protocol/gossipdoc"
)

// gossipTimeout is how long we wait for gossip from a leader older than version 21.2. It is short because a standalone
// server of that age never answers.
const gossipTimeout = time.Second

// checkNodes adds the cluster's nodes to the report. It asks the given admin client for the list, and tries another
// node if there is no answer. It returns false only if the list shows that the cluster has no leader.
func (k *check) checkNodes(ctx context.Context, a *admin.Admin) bool {
	_, addr, _ := strings.Cut(a.URL(), "://")
	members, err := k.members(ctx, a)
	isUnresponsive := err != nil && !errors.As(err, new(*admin.StatusError))
	if isUnresponsive {
		members = k.membersOfAnother(ctx, a)
	}

	switch {
	case isUnresponsive && len(members) > 0:
		k.add(Item{Kind: Node, Name: addr, Verdict: Down, Problem: true, Detail: fmt.Sprintf("It does not answer (%v); restart it, or check its network.", err)})
	case err != nil:
		k.markUnchecked("Nodes", err)
		return true
	case len(members) == 0:
		k.add(Item{Kind: Node, Name: addr, Verdict: OK, Detail: "It does not respond to gossip requests, which is normal for a standalone server before 21.2."})
		return true
	}

	hasLeader := false
	for i := range members {
		if members[i].Alive && gossipdoc.IsLeader(members[i].State) {
			hasLeader = true
		}
		item := nodeItem(&members[i])
		if !isUnresponsive || item.Name != addr {
			k.add(item)
		}
	}

	if !hasLeader {
		k.add(Item{
			Kind: Node, Name: "cluster", Verdict: NoLeader, Problem: true,
			Detail: "The cluster cannot accept writes until a majority of its nodes are up and can reach each other; check the nodes and the network.",
		})
	}
	return hasLeader
}

// membersOfAnother asks a second node for the cluster members, after the first did not answer. It returns nil if no
// other node is available.
func (k *check) membersOfAnother(ctx context.Context, unresponsive *admin.Admin) []admin.Member {
	if k.AnyNode == nil {
		return nil
	}

	other, err := k.AnyNode(ctx)
	if err != nil || other.URL() == unresponsive.URL() {
		return nil
	}
	members, _ := k.members(ctx, other) // if this node fails too, the caller reports the first node's error
	return members
}

// members asks a node for the members of its cluster. It returns nil for an old standalone server, which does not
// answer gossip requests.
func (k *check) members(ctx context.Context, a *admin.Admin) ([]admin.Member, error) {
	info, err := a.Info(ctx)
	if err != nil {
		return nil, err
	}

	isRecent := info.IsAtLeast(21, 2, 0) // a version that we cannot parse is treated as old
	isNotLeader := info.State != "" && !gossipdoc.IsLeader(info.State)
	if isRecent || isNotLeader {
		gossip, err := a.Gossip(ctx)
		return gossip.Members, err
	}

	// An old standalone server never answers gossip requests. If one timed out recently, do not wait for another.
	if time.Since(k.noGossip) < sampleTTL {
		return nil, nil
	}
	short, cancel := context.WithTimeout(ctx, gossipTimeout)
	defer cancel()
	gossip, err := a.Gossip(short)
	status, hasStatus := errors.AsType[*admin.StatusError](err)
	isHTTPTimeout := hasStatus && status.Status == http.StatusRequestTimeout
	if err != nil && ctx.Err() == nil && (short.Err() != nil || errors.Is(err, eventstore.ErrTimeout) || isHTTPTimeout) {
		k.noGossip = time.Now()
		return nil, nil
	}
	return gossip.Members, err
}

func nodeItem(m *admin.Member) Item {
	item := Item{Kind: Node, Name: net.JoinHostPort(m.ExternalHTTPIP, strconv.Itoa(m.ExternalHTTPPort))}
	if !m.Alive {
		item.set(Down, true, "The other nodes cannot reach it; start it, or check its network.")
		return item
	}
	switch m.State {
	case "Leader", "Master", "Follower", "Slave", "ReadOnlyReplica", "Clone", "Manager":
		item.set(OK, false, "Its state is %s.", m.State)
	case "CatchingUp":
		item.set(Behind, false, "It is still replicating the log from the leader.")
	default:
		item.set(NotReady, true, "Its state is %s; if this persists, check its log.", m.State)
	}
	return item
}
