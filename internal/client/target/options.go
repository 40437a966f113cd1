package target

import (
	"context"
	"net"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// KeepAlive is the default interval and timeout of keepalive pings over gRPC, as in the official clients.
const KeepAlive = 10 * time.Second

// Options holds everything that a connection string and the client's options can set. An option overrides the
// connection string.
type Options struct {
	transport.Config
	TargetTLS     TLS    // the TLS settings of the target. Config.TLS replaces them
	GossipScheme  string // "http" or "https". "" means https with TLS and http without
	Lookup        func(ctx context.Context, host string) ([]string, error)
	LookupSRV     func(ctx context.Context, name string) ([]*net.SRV, error)
	RequireLeader *bool // the default for calls. nil means true if the preference is the leader
}

// Doubling returns an unlimited exponential backoff that starts at first and doubles up to 5 s, with 50% jitter.
func Doubling(first time.Duration) backoff.BackOff {
	return pause.Doubling(first, 5*time.Second)
}
