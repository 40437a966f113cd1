package httpapi

import (
	"net/http"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// KnownMember is one node's view of a member of its cluster.
type KnownMember struct {
	Identity Identity
	quorum.Member
}

// Members returns the nodes that this node reports in gossip, in descending order of HTTP address. A standalone server
// lists only itself, as EventStoreDB does when gossip is enabled on a single node.
func (h *Server) Members() []KnownMember { return h.api.members() }

func (a *api) members() []KnownMember {
	known := a.host.KnownMembers()
	if known == nil {
		v := a.node.View()
		own := quorum.Member{
			Known: true, Alive: true, Instance: a.identity.Instance, State: a.host.State(), Time: time.Now(), Commit: v.At, Writer: v.End,
		}
		own.Epoch.ID = a.identity.epoch
		return []KnownMember{{a.identity, own}}
	}

	discovering := a.since(core.Generation20) && !slices.ContainsFunc(known, func(m KnownMember) bool {
		return m.State == quorum.PreMaster || m.State == quorum.Master
	})
	// From 20.6 on, a dead leader is reported as Unknown once a new leader is elected. The Python client relies on
	// this, because it ignores the Alive flag.
	elected := a.since(core.Generation20) && slices.ContainsFunc(known, func(m KnownMember) bool {
		return m.Alive && (m.State == quorum.PreMaster || m.State == quorum.Master)
	})
	for i := range known {
		if elected && !known[i].Alive && known[i].State == quorum.Master {
			known[i].State = quorum.Unknown
		}
		if discovering && known[i].State == quorum.Unknown && known[i].Epoch == quorum.NoEpoch {
			known[i].State = discoverLeader
		}
	}

	slices.SortFunc(known, func(a, b KnownMember) int { return b.Identity.HTTP.compare(a.Identity.HTTP) })
	return known
}

func (c *call) gossip() response {
	own := c.identity.Advertised().HTTP
	document := gossipDocument{IP: own.IP, Port: own.Port}
	known := c.members()
	for i := range known {
		document.Members = append(document.Members, newClusterMember(c.dialect, &known[i]))
	}

	answer := c.json(http.StatusOK, document, c.gossipHeaders()...)
	answer.body = c.host.RewriteGossip(answer.body)
	return answer
}

// discoverLeader is the state that nodes of a new cluster report until the first election, from 20.6 on.
const discoverLeader = "DiscoverLeader"

// newClusterMember builds the gossip entry for a cluster member.
func newClusterMember(d *core.Rules, known *KnownMember) member {
	identity := known.Identity
	if !known.Known {
		// We have never heard from this member, so use its HTTP address as a placeholder for its TCP address.
		identity.TCP = identity.HTTP
		identity.Secure.Port = 0
	}

	n := identity.Advertised()
	m := member{
		InstanceID:            known.Instance,
		TimeStamp:             known.Time.UTC().Format(timeFormat),
		State:                 d.StateName(known.State),
		IsAlive:               known.Alive,
		InternalTCPIP:         n.TCP.IP,
		InternalTCPPort:       n.TCP.Port,
		InternalSecureTCPPort: n.Secure.Port,
		ExternalTCPIP:         n.TCP.IP,
		ExternalTCPPort:       n.TCP.Port,
		ExternalSecureTCPPort: n.Secure.Port,
		LastCommitPosition:    known.Commit,
		WriterCheckpoint:      known.Writer,
		ChaserCheckpoint:      known.Writer,
		EpochPosition:         known.Epoch.Position,
		EpochNumber:           known.Epoch.Number,
		EpochID:               known.Epoch.ID,
		NodePriority:          known.Priority,
	}

	if d.LeaderNames {
		m.httpEndPoint = &httpEndPoint{IP: n.HTTP.IP, Port: n.HTTP.Port}
		m.IsReadOnlyReplica = new(known.ReadOnly)
		if d.Kurrent {
			m.InternalIP = n.HTTP.IP
			m.InternalPort = n.HTTP.Port
		}
	} else {
		m.httpPorts = &httpPorts{n.HTTP.IP, n.HTTP.Port, n.HTTP.IP, n.HTTP.Port}
	}
	if d.Generation >= core.Generation2310 {
		m.Version = d.Version()
	}
	return m
}
