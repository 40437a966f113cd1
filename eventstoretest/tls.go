package eventstoretest

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/base/secure"
)

// TLS makes clients connect to the proxy over TLS. All faults still work. A certificate for 127.0.0.1, ::1 and
// localhost is generated for the test and saved in a temporary file, which [Server.URL] names so that clients trust it.
// Its private key is never written to disk.
//
// The embedded server also gets a TLS port with the same certificate, which [Server.DirectURL] returns. The option does
// not affect how the proxy connects to a real server, which depends on its connection string.
//
// Dialects 20.10 and later use TLS on every port, so they do not need this option.
func TLS() Option { return option(func(c *config) { c.useTLS = true }) }

// upstream says how the proxy connects to the server.
type upstream struct {
	addr string
	tls  *tls.Config // nil for a connection without TLS
}

func (u *upstream) dial(ctx context.Context, n Network) (net.Conn, error) {
	c, err := n.Dial(ctx, "tcp", u.addr)
	if err != nil || u.tls == nil {
		return c, err
	}

	s, err := secure.Client(ctx, c, u.tls)
	if err != nil {
		return nil, fmt.Errorf("TLS handshake: %w", err)
	}
	return s, nil
}

// useIdentity makes the embedded server offer TLS with the given certificate. It does nothing if id is nil.
func (cfg *config) useIdentity(id *localcert.Identity) {
	if id == nil {
		return
	}
	cfg.server.TLS = id.Server
	if !cfg.server.Dialect.TLS { // open an extra port for TLS, unless the normal ports already require TLS
		cfg.server.Secure = cmp.Or(cfg.server.Secure, "127.0.0.1:0")
	}
}
