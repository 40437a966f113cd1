package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Resolver picks the node to which a client connects. The client calls it before each connection attempt, from one
// goroutine at a time. The address is the host:port of the node's TCP port or, for gRPC, of its HTTP port. With TLS,
// the certificate must be valid for that host unless the TLS configuration sets ServerName.
type Resolver interface {
	// Resolve returns the address for the next connection attempt. It must return when ctx is done.
	Resolve(ctx context.Context) (addr string, err error)
}

// Static is a Resolver for one fixed address.
type Static string

// Resolve returns the address.
func (s Static) Resolve(context.Context) (string, error) { return string(s), nil }

// Preference is the kind of node to which a client connects.
type Preference int

// If the cluster has no node of the preferred kind, [Gossip] picks another.
const (
	Leader          Preference = iota // accepts writes
	Follower                          // has a copy of the log, and forwards writes to the leader
	ReadOnlyReplica                   // has a copy of the log and does not vote; servers from 20.6 on
	Random                            // any of these three
)

var preferenceNames = [...]string{"leader", "follower", "readOnlyReplica", "random"}

// String returns the name of the preference in a connection string: leader, follower, readOnlyReplica or random.
func (p Preference) String() string {
	if p < 0 || int(p) >= len(preferenceNames) {
		return fmt.Sprintf("Preference(%d)", int(p))
	}
	return preferenceNames[p]
}

// ParsePreference parses the result of [Preference.String], ignoring case. It also accepts master and slave, the names
// used before 20.6.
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
	// ErrNoNode means that no node of the cluster is suitable. The error is a [*NoNodeError] that gives the reason for
	// each node.
	ErrNoNode = errors.New("no suitable node in the cluster")
	// ErrNoGossip means that no node returned its gossip document. The error includes each node's failure.
	ErrNoGossip = errors.New("no gossip from any node")
	// ErrRefused means that retrying cannot help, because only one side uses TLS or the nodes' certificates are
	// rejected.
	ErrRefused = errors.New("wrong port or TLS setting")
)
