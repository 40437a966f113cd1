package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/cli/gateway/foreign"
	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/internal/client/target"
)

const (
	// maxCalls limits how many of a client's requests run concurrently. Appends and subscriptions do not count, and
	// reads are counted separately.
	maxCalls = 16
	// callBuffer is how many bytes the server may send ahead of a slow client, for each read or subscription.
	callBuffer = 256 << 10
)

// nodes chooses the server node that each new client is connected to.
type nodes struct {
	options target.Options
	gossip  *cluster.Gossip          // nil if the connection string names a single node
	leader  atomic.Pointer[redirect] // without gossip: the leader that we were last redirected to, or nil
}

// redirect records where the leader is, according to a node that replied "not the leader".
type redirect struct {
	addr string
	// instances identifies the cluster's members, so that we notice if addr is reassigned to a different cluster.
	instances []uuid.UUID
}

func newNodes(cfg *Config) (*nodes, error) {
	t, err := target.Parse(cfg.Target)
	if err != nil {
		return nil, err
	}

	n := new(nodes)
	o := &n.options
	o.Target = t.String()
	o.Dial = cfg.Dial
	o.Logger = cfg.Logger
	o.Timeout = 7 * time.Second
	o.HeartbeatInterval = target.KeepAlive
	o.HeartbeatTimeout = target.KeepAlive
	t.Apply(o)
	switch {
	case !o.GRPC:
		return nil, errors.New("the gateway requires a gRPC connection string, such as kurrentdb://host:2113")
	case o.User != "" || o.Password != "":
		return nil, errors.New("remove the credentials: each client sends its own, and the gateway grants no permissions")
	case o.TargetTLS.UserCert != "":
		return nil, errors.New("remove userCertFile and userKeyFile: every client would get this user's permissions")
	case o.Preference != cluster.Leader:
		return nil, errors.New("remove the node preference: the gateway always connects to the leader")
	case o.ReadOnly:
		return nil, errors.New("remove readOnly: the gateway forwards writes, and only the server can reject them")
	}

	if o.TargetTLS.On {
		if o.TLS, err = o.TargetTLS.Config(); err != nil {
			return nil, err
		}
		o.LoadTLS = o.TargetTLS.Loader(o.TLS)
	}
	if o.Resolver, err = t.NewResolver(o); err != nil {
		return nil, err
	}
	n.gossip, _ = o.Resolver.(*cluster.Gossip)
	return n, nil
}

// dial connects to the presumed leader. It returns a new bridge (TCP-to-gRPC translator) and the node's address.
func (n *nodes) dial(ctx context.Context, log *slog.Logger) (b *bridge.Bridge, addr string, err error) {
	if advertised := n.leader.Load(); advertised != nil {
		// Give the advertised leader only a quarter of the timeout. Its address may be reachable only inside the
		// cluster, while the connection string names a load balancer that does reach the leader.
		limited, cancel := context.WithTimeout(ctx, n.options.Timeout/4)
		defer cancel()
		b, err = n.dialAddr(limited, advertised.addr, advertised.instances, log)
		if err == nil || ctx.Err() != nil {
			return b, advertised.addr, err
		}
		n.leader.CompareAndSwap(advertised, nil)
		n.options.Logger.LogAttrs(ctx, slog.LevelWarn, "cannot reach the advertised leader; falling back to the connection string", slog.Any("err", err))
	}

	if addr, err = n.options.Resolver.Resolve(ctx); err != nil {
		return nil, "", err
	}
	b, err = n.dialAddr(ctx, addr, nil, log)
	if err != nil && ctx.Err() == nil && n.gossip != nil {
		n.gossip.Failed(addr, false)
	}
	return b, addr, err
}

func (n *nodes) dialAddr(ctx context.Context, addr string, instances []uuid.UUID, log *slog.Logger) (*bridge.Bridge, error) {
	o := &n.options
	cfg := bridge.Config{
		Addr: addr, Dial: o.Dial, TLS: o.TLS, Timeout: o.Timeout, PingInterval: o.HeartbeatInterval, PingTimeout: o.HeartbeatTimeout,
		Instances: instances, MaxCalls: maxCalls, CallBuffer: callBuffer, Foreign: foreign.New(o.Timeout, maxCalls, log),
	}
	if o.LoadTLS != nil {
		cfg.TLS = o.LoadTLS()
	}

	b, err := bridge.Dial(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	return b, nil
}

// notLeader records that the node at addr is not the leader, so that the next client can be sent elsewhere. leader.addr
// is empty if the node did not name a leader.
func (n *nodes) notLeader(addr string, leader redirect) {
	switch {
	case n.gossip != nil:
		n.gossip.Failed(addr, true)
	case leader.addr == "":
		n.leader.Store(nil)
	default:
		n.leader.Store(&leader)
	}
}
