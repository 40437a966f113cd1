package core

import (
	"errors"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// errNoScavenge is returned when a scavenge could not start, for example because the node is part of a cluster.
var errNoScavenge = errors.New("the node cannot scavenge now")

// BeginScavenge asks the writer to start a scavenge, waits until it has started, and returns its ID. If a scavenge is
// already running, it returns that scavenge's ID and false.
func (n *Node) BeginScavenge(by *access.User) (id string, started bool, err error) {
	r := n.NewRequest()
	r.Command = messages.ScavengeDatabase
	r.User = by
	r.replyAtStart = true
	r.local = true

	c, err := n.submitAndWait(r)
	if err != nil {
		return "", false, err
	}

	reply, _ := c.Scavenged.(*pb.ScavengeDatabaseResponse)
	if reply.GetScavengeId() == "" {
		return "", false, errNoScavenge
	}
	return reply.GetScavengeId(), reply.GetResult() == pb.ScavengeDatabaseResponse_Started, nil
}

// Scavenging returns the id of the scavenge that is in progress, or "".
func (n *Node) Scavenging() string {
	if id := n.scavenging.Load(); id != nil {
		return id.String()
	}
	return ""
}
