package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Resolver returns the node to which a client connects. The client calls it before each attempt, from one goroutine at
// a time. addr is the host:port of a TCP port of EventStore, or of the HTTP port for a gRPC target. With TLS, the
// certificate must be for this host, unless the TLS configuration has a ServerName.
type Resolver interface {
	// Resolve returns the address for the next attempt to connect. It must return when ctx ends.
	Resolve(ctx context.Context) (addr string, err error)
}

// Static is a Resolver for one fixed address.
type Static string

// Resolve returns the address.
func (s Static) Resolve(context.Context) (string, error) { return string(s), nil }

// Preference is the kind of node to which a client connects.
type Preference int

// The preferences. If the cluster has no node of the preferred kind, Gossip picks another.
const (
	Leader          Preference = iota // accepts writes
	Follower                          // has a copy of the log, and forwards writes to the leader
	ReadOnlyReplica                   // has a copy of the log and does not vote; servers from 20.6 on
	Random                            // any of these three
)

var preferenceNames = [...]string{"leader", "follower", "readOnlyReplica", "random"}

// String returns the name of the preference in a target: leader, follower, readOnlyReplica or random.
func (p Preference) String() string {
	if p < 0 || int(p) >= len(preferenceNames) {
		return fmt.Sprintf("Preference(%d)", int(p))
	}
	return preferenceNames[p]
}

// ParsePreference parses the result of String in upper or lower case, and master and slave, the names before 20.6.
func ParsePreference(s string) (Preference, error) {
	switch strings.ToLower(s) {
	case "leader", "master":
		return Leader, nil
	case "follower", "slave":
		return Follower, nil
	case "readonlyreplica":
		return ReadOnlyReplica, nil
	case "random":
		return Random, nil
	}
	return 0, fmt.Errorf("preference %q: want leader, follower, readOnlyReplica or random", s)
}

var (
	// ErrNoNode says that no node of the cluster is suitable for the client. The error is a *NoNodeError with the
	// reason for each node.
	ErrNoNode = errors.New("no suitable node in the cluster")
	// ErrNoGossip says that no node has sent its gossip document. The error has the failure of each node.
	ErrNoGossip = errors.New("no gossip from any node")
	// ErrRefused says that another attempt is useless: only one side uses TLS, or the certificates of the nodes are not
	// accepted.
	ErrRefused = errors.New("wrong port or TLS setting")
)
