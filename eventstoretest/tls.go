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

// TLS makes the clients connect to the proxy with TLS. All faults still work. The certificate is made for this test,
// for 127.0.0.1, ::1 and localhost. Server.URL contains the name of a file with the certificate, so that clients with
// this target trust it. The file is removed when the test ends.
//
// The embedded server has a port with TLS and the same certificate, which Server.DirectURL returns. The option does not
// change how the proxy connects to a real server. That depends on the target in GOEVENTSTORE_TEST_TCP.
//
// With a dialect from 20.10 on the embedded server uses TLS on every port, and this option is not needed.
func TLS() Option { return option(func(c *config) { c.useTLS = true }) }

// upstream says how the proxy connects to the server.
type upstream struct {
	addr string
	tls  *tls.Config // nil: without TLS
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

// useIdentity sets the certificate of the embedded server, if there is one.
func (cfg *config) useIdentity(id *localcert.Identity) {
	if id == nil {
		return
	}
	cfg.server.TLS = id.Server
	if !cfg.server.Dialect.TLS { // otherwise every port uses TLS
		cfg.server.Secure = cmp.Or(cfg.server.Secure, "127.0.0.1:0")
	}
}
