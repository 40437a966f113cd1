package target

import (
	"errors"
	"fmt"
	"strings"
)

// The values of Target.Scheme for gRPC targets.
const (
	grpcNode    = "kurrentdb"
	grpcCluster = "kurrentdb+discover"
)

// scheme describes a URL scheme of a connection string, such as tcp or esdb+discover.
type scheme struct {
	name            string // the canonical name, as in Target.Scheme
	port            int    // the default port
	tls             bool   // the scheme itself asks for TLS
	allowsManyHosts bool   // the target may have several hosts
}

// schemeNamed looks up a URL scheme by name, ignoring case.
func schemeNamed(name string) (scheme, error) {
	switch name := strings.ToLower(name); name {
	case "tcp", "tls":
		return scheme{name: "tcp", port: DefaultPort, tls: name == "tls"}, nil
	case "discover", "gossip":
		return scheme{name: name, port: DefaultGossipPort, allowsManyHosts: name == "gossip"}, nil
	case "kurrentdb", "kurrent", "kdb", "esdb":
		return scheme{name: grpcNode, port: DefaultHTTPPort, allowsManyHosts: true}, nil
	case "kurrentdb+discover", "kurrent+discover", "kdb+discover", "esdb+discover":
		return scheme{name: grpcCluster, port: DefaultHTTPPort, allowsManyHosts: true}, nil
	}

	const want = "want tcp, tls, discover, gossip, kurrentdb or kurrentdb+discover"
	if !likeName().MatchString(name) { // do not quote the name: it may be a whole connection string with a password
		return scheme{}, errors.New("unknown scheme, " + want)
	}
	return scheme{}, fmt.Errorf("unknown scheme %q, %s", name, want)
}

// isOfficial reports whether name is a URL scheme of the official gRPC clients.
func isOfficial(name string) bool {
	s, _ := schemeNamed(name) // for an unknown scheme, s.name is empty and the result is false
	return s.name == grpcNode || s.name == grpcCluster
}

// isGRPC reports whether the client speaks gRPC to the target.
func (t *Target) isGRPC() bool { return isOfficial(t.Scheme) }

// isNode reports whether the target is a single node, and not a cluster.
func (t *Target) isNode() bool { return t.Scheme == "tcp" || t.Scheme == grpcNode }

// setHosts checks the hosts of a target and sets its scheme and its address.
func (t *Target) setHosts(s scheme, hosts []string) error {
	t.Scheme = s.name
	t.TLS = t.TLS || s.tls
	if t.Scheme == grpcNode && len(hosts) > 1 { // several hosts mean a cluster, as in the official clients
		t.Scheme = grpcCluster
	}

	for _, host := range hosts {
		if err := t.addHost(host, s.port); err != nil {
			return err
		}
	}
	return nil
}
