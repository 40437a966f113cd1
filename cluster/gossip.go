package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Config has the nodes to ask and the kind of node to pick. Seeds or DNS is required.
type Config struct {
	// Seeds are the HTTP addresses, host:port, of some nodes.
	Seeds []string
	// DNS is a host name with the HTTP port of the nodes, host:port. It is resolved for each call. Gossip uses all its
	// addresses, and the hosts and ports in the SRV records of _eventstore._tcp.NAME. If the name begins with an
	// underscore, it is itself the name of SRV records.
	DNS string
	// Preference is the kind of node to pick. The default is Leader.
	Preference Preference
	// GRPC picks the HTTP address of a node, where it serves gRPC, instead of a TCP port. Gossip then asks the nodes over
	// gRPC too.
	GRPC bool
	// Secure picks the TLS port of a node instead of the plain one. It has no effect with GRPC.
	Secure bool
	// TLS makes Gossip use HTTPS instead of HTTP. The certificate must be for the host of the seed, for the advertised
	// host of the member or for the name in DNS, unless the configuration has a ServerName.
	TLS *tls.Config
	// LoadTLS returns the configuration for each request, and replaces TLS, which must be set too. Use it for
	// certificates that change while the client runs. It is optional.
	LoadTLS func() *tls.Config
	// Timeout is how long one node may take to reply. The default is 1 s. Other nodes are asked before it is over.
	Timeout time.Duration
	// Translate returns where to reach an address that a node advertises, for nodes behind NAT or in containers. If it
	// returns an error, Gossip does not use the node. This can protect credentials, which a client sends to the picked
	// node.
	//
	// Gossip uses the result for its own requests only. Resolve returns the advertised address, because the certificate
	// is for its host, and the client must translate it too.
	Translate func(advertised string) (addr string, err error)
	// Dial opens the connections of Gossip. The default is that of a net.Dialer.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Lookup resolves the name in DNS. The default is that of net.DefaultResolver.
	Lookup func(ctx context.Context, host string) (addrs []string, err error)
	// LookupSRV resolves SRV records. If it is nil, Gossip uses net.DefaultResolver, or no SRV records if Lookup is
	// set.
	LookupSRV func(ctx context.Context, name string) ([]*net.SRV, error)
	// Logger gets a warning for each unknown state of a member, once. The default is no log.
	Logger *slog.Logger
}

// Gossip is a Resolver for a cluster. It is safe for concurrent use.
type Gossip struct {
	cfg  Config
	dns  string // host of Config.DNS
	port string

	tcpNeedsOption atomic.Bool // see TCPNeedsOption
	whole, ordered atomic.Bool // see WriteGuarantees

	mu       sync.Mutex
	known    []seed              // the members in the last document
	current  string              // the last result of Resolve
	failures map[string]failure  // by address
	warned   map[string]struct{} // states with a warning
}

// failure is the failed connection to an address. It counts until the given time.
type failure struct {
	health health
	until  time.Time
}

// failureLifetime is how long a failure makes a node less preferred.
const failureLifetime = 10 * time.Second

// NewGossip returns a Gossip. It does not connect to any node yet.
func NewGossip(cfg Config) (*Gossip, error) {
	g := &Gossip{cfg: cfg, failures: make(map[string]failure), warned: make(map[string]struct{})}
	if len(cfg.Seeds) == 0 && cfg.DNS == "" {
		return nil, errors.New("seeds or a DNS name required")
	}
	if cfg.DNS != "" {
		var err error
		if g.dns, g.port, err = net.SplitHostPort(cfg.DNS); err != nil {
			return nil, fmt.Errorf("DNS name: %w", err)
		}
	}
	for _, s := range cfg.Seeds {
		if _, _, err := net.SplitHostPort(s); err != nil {
			return nil, fmt.Errorf("seed: %w", err)
		}
	}
	if cfg.Preference < Leader || cfg.Preference > Random {
		return nil, fmt.Errorf("unknown %v", cfg.Preference)
	}
	if g.cfg.Timeout == 0 {
		g.cfg.Timeout = time.Second
	}
	if g.cfg.Lookup == nil {
		g.cfg.Lookup = net.DefaultResolver.LookupHost
		if g.cfg.LookupSRV == nil {
			g.cfg.LookupSRV = lookupSRV
		}
	}
	if _, err := netip.ParseAddr(g.dns); err == nil {
		g.cfg.LookupSRV = nil // an IP address has no SRV records
	}
	if g.cfg.Dial == nil {
		g.cfg.Dial = new(net.Dialer).DialContext
	}
	if g.cfg.Logger == nil {
		g.cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return g, nil
}

// currentTLS returns the configuration for a request.
func (g *Gossip) currentTLS() *tls.Config {
	c := g.cfg.TLS
	if g.cfg.LoadTLS != nil {
		c = g.cfg.LoadTLS()
	}
	c = c.Clone()
	if c.MinVersion == 0 {
		c.MinVersion = tls.VersionTLS12
	}
	return c
}

func lookupSRV(ctx context.Context, name string) ([]*net.SRV, error) {
	_, records, err := net.DefaultResolver.LookupSRV(ctx, "", "", name)
	return records, err
}

// Resolve returns the address of the best member, as the package documentation describes. If no node replies, the error
// matches ErrNoGossip and has the failure of each node. If no member is suitable, the error is a *NoNodeError.
func (g *Gossip) Resolve(ctx context.Context) (string, error) {
	found, err := g.findNode(ctx, g.cfg.Preference, nil)
	if err != nil {
		return "", err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.current = found.addr
	return found.addr, nil
}

// Leader returns the address of the leader, whatever the preference is. The caller passes the addresses of nodes that
// it knows not to lead, and Leader ignores gossip that names one of them as the leader. Without a leader, the error is
// a *NoNodeError.
func (g *Gossip) Leader(ctx context.Context, not ...string) (string, error) {
	found, err := g.findNode(ctx, Leader, func(m Member, addr string) string {
		switch {
		case slices.Contains(not, addr):
			return "is known not to lead"
		case Leader.rank(m.State) != preferredRank:
			return "does not lead"
		}
		return ""
	})
	return found.addr, err
}

// Failed reports that connecting to a returned address has failed, or, with connected, that an existing connection was
// lost. For 10 s the node is then less preferred. After a failed connect, all nodes without such a failure come first.
// After a lost connection, only equally good nodes come first.
func (g *Gossip) Failed(addr string, connected bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	for a, f := range g.failures {
		if !now.Before(f.until) {
			delete(g.failures, a)
		}
	}
	f := failure{health: unreachable, until: now.Add(failureLifetime)}
	if connected {
		f.health = lost
	}
	g.failures[addr] = f
}

// TCPNeedsOption reports whether the nodes accept TCP connections only with an option. That is so from 20.6 on, and
// some of these versions advertise the TCP port even when it is closed. It is false before a node has replied, and
// with Config.GRPC.
func (g *Gossip) TCPNeedsOption() bool { return !g.cfg.GRPC && g.tcpNeedsOption.Load() }

// WriteGuarantees reports how the cluster handles writes, according to the last gossip. whole says that a request is
// stored completely or not at all, also when the leader fails. That is so from 23.10 on. ordered says that the requests
// of a connection are handled in their order. That is so up to 5.0. Both are false before a node has replied.
// If only gRPC reaches the nodes, their versions are unknown, and whole is true only for a single node.
func (g *Gossip) WriteGuarantees() (whole, ordered bool) { return g.whole.Load(), g.ordered.Load() }

// Members returns the members of the cluster, including dead ones, as the first node that replies describes them.
func (g *Gossip) Members(ctx context.Context) (members []Member, err error) {
	err = g.surveyNodes(ctx, func(m []Member) bool {
		members = m
		return true
	})
	if err == nil {
		g.rememberMembers(members)
	}
	return members, err
}

// findNode reads gossip documents until one has a healthy member of the preferred kind. Otherwise it returns the best
// member of all documents. exclude returns why a member must not be picked, or "".
func (g *Gossip) findNode(ctx context.Context, p Preference, exclude func(m Member, addr string) (why string)) (choice, error) {
	var best choice
	err := g.surveyNodes(ctx, func(members []Member) bool {
		if c := g.chooseMember(members, p, exclude); best.members == nil || c.isBetterThan(&best) {
			best = c
		}
		return best.addr != "" && best.rank == preferredRank && best.health == healthy
	})
	if err != nil {
		return choice{}, err
	}
	g.rememberMembers(best.members)
	if best.addr == "" {
		return choice{}, &NoNodeError{Members: best.members, why: best.why}
	}
	return best, nil
}

// rememberMembers stores the members as nodes to ask next time, without managers, since their addresses may be
// placeholders.
func (g *Gossip) rememberMembers(members []Member) {
	var known []seed
	for _, m := range members {
		if m.HTTP == "" || m.State == "Manager" {
			continue
		}
		if addr, err := g.translate(m.HTTP); err == nil {
			known = append(known, seed{addr: m.HTTP, dial: addr})
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.known = known
}

// translate returns where to reach an advertised address, or why Config.Translate refuses it.
func (g *Gossip) translate(advertised string) (string, error) {
	if g.cfg.Translate == nil {
		return advertised, nil
	}
	addr, err := g.cfg.Translate(advertised)
	if err == nil {
		_, _, err = net.SplitHostPort(addr)
	}
	return addr, err
}

// maxWarnings limits the warnings, because the names of the states come from the network.
const maxWarnings = 16

// warnUnknownState logs a warning, once for each state.
func (g *Gossip) warnUnknownState(state string) {
	g.mu.Lock()
	_, warned := g.warned[state]
	warned = warned || len(g.warned) == maxWarnings
	if !warned {
		g.warned[state] = struct{}{}
	}
	g.mu.Unlock()
	if !warned {
		g.cfg.Logger.Warn("cluster member has an unknown state and is used only if there is no other",
			slog.String("state", state[:min(len(state), 100)]))
	}
}

// NoNodeError is an ErrNoNode with the members of the cluster.
type NoNodeError struct {
	Members []Member
	why     []string
}

// Error returns why each member is not suitable.
func (e *NoNodeError) Error() string {
	return fmt.Sprintf("%v: %s", ErrNoNode, strings.Join(e.why, "; "))
}

// Is makes errors.Is(err, ErrNoNode) hold.
func (e *NoNodeError) Is(target error) bool { return target == ErrNoNode }
