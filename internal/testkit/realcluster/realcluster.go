// Package realcluster helps tests with a real cluster. It finds the leader and the followers, and kills and starts
// nodes.
package realcluster

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The environment variables.
const (
	Nodes   = testenv.Cluster
	Control = testenv.ClusterControl
)

// Cluster is a real cluster.
type Cluster struct {
	nodes  []string
	gossip *cluster.Gossip
}

// Named returns the cluster of the environment variable Nodes, or nil if it is not set.
func Named(tb testing.TB) *Cluster {
	tb.Helper()
	named := Nodes.Get()
	if named == "" {
		return nil
	}
	return Of(tb, strings.Split(named, ","))
}

// Of returns the cluster with these nodes. It can also be an embedded cluster with real ports, but Kill and Start do
// not work with that.
func Of(tb testing.TB, nodes []string) *Cluster {
	tb.Helper()
	gossip, err := cluster.NewGossip(cluster.Config{Seeds: nodes})
	if err != nil {
		tb.Fatalf("the nodes %v: %v", nodes, err)
	}
	return &Cluster{nodes: nodes, gossip: gossip}
}

// Controlled reports whether Kill and Start can be used.
func Controlled() bool { return Control.Get() != "" }

// Size returns the number of nodes.
func (c *Cluster) Size() int { return len(c.nodes) }

// Target returns the target of the cluster, with the default password of the administrator.
func (c *Cluster) Target() string { return "gossip://admin:changeit@" + strings.Join(c.nodes, ",") }

// Members returns the leader and then the followers, as the first node reports them that knows a leader. It returns
// an error if there are fewer followers than given.
func (c *Cluster) Members(ctx context.Context, followers int) ([]cluster.Member, error) {
	all, err := c.gossip.Members(ctx)
	if err != nil {
		return nil, err
	}
	var members []cluster.Member
	for _, states := range [][]string{{"Master", "Leader"}, {"Slave", "Follower"}} {
		for _, m := range all {
			if m.Alive && slices.Contains(states, m.State) {
				members = append(members, m)
			}
		}
		if len(members) == 0 {
			return nil, errors.New("the cluster has no leader")
		}
	}
	if len(members) <= followers {
		return nil, fmt.Errorf("%d of %d nodes are leader or followers", len(members), followers+1)
	}
	return members, nil
}

// Whole returns an error unless all nodes report the same leader, and all other nodes as followers.
func (c *Cluster) Whole(ctx context.Context) error {
	leader := ""
	for _, node := range c.nodes {
		gossip, err := cluster.NewGossip(cluster.Config{Seeds: []string{node}})
		if err != nil {
			return err
		}
		members, err := (&Cluster{gossip: gossip}).Members(ctx, c.Size()-1)
		if err != nil {
			return fmt.Errorf("node %s: %w", node, err)
		}
		if leader == "" {
			leader = members[0].HTTP
		}
		if members[0].HTTP != leader {
			return fmt.Errorf("node %s reports the leader %s, and another node reports %s", node, members[0].HTTP, leader)
		}
	}
	return nil
}

// Number returns the number of a node.
func (c *Cluster) Number(m cluster.Member) (int, error) {
	i := slices.Index(c.nodes, m.HTTP)
	if i < 0 {
		return 0, fmt.Errorf("%s does not contain %s, which is a node of the cluster", Nodes, m.HTTP)
	}
	return i + 1, nil
}

// controlTime is the timeout of the program.
const controlTime = 30 * time.Second

// Kill ends a node like a crash.
func (c *Cluster) Kill(node int) error { return control("kill", node) }

// Start starts a node. It does nothing if the node is running.
func (c *Cluster) Start(node int) error { return control("start", node) }

func control(do string, node int) error {
	ctx, cancel := context.WithTimeout(context.Background(), controlTime)
	defer cancel()
	out, err := exec.CommandContext(ctx, Control.Get(), do, strconv.Itoa(node)).CombinedOutput() // #nosec G204 G702 -- the user who runs the test chooses the program
	if err != nil {
		return fmt.Errorf("%s %s %d: %w: %s", Control.Get(), do, node, err, out)
	}
	return nil
}
