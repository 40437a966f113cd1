package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/goeventstore/eventstore/internal/base/secure"
)

// listenTCP opens the main listener for TCP clients. It also returns the URL scheme, "tcp://" or "tls://".
func listenTCP(cfg *Config) (l net.Listener, scheme string, err error) {
	scheme = "tcp://"
	if cfg.Dialect.TLS {
		scheme = "tls://"
		switch {
		case cfg.TLS == nil:
			return nil, "", errors.New("Config.TLS is required because Config.Dialect uses TLS: set it, or set Dialect.TLS to false")
		case cfg.Secure != "":
			return nil, "", errors.New("Config.Secure must be empty: Config.Dialect already uses TLS on Config.TCP")
		}
	}

	l, err = cfg.Listen("tcp", cfg.TCP)
	if err != nil {
		return nil, "", fmt.Errorf("listen on %s: %w", cfg.TCP, err)
	}
	if cfg.Dialect.TLS {
		l = secure.Listen(l, cfg.TLS)
	}
	return l, scheme, nil
}

// listenSecure opens the second TCP listener, which uses TLS. It returns nil if Config.Secure is not set.
func listenSecure(cfg *Config) (net.Listener, error) {
	if cfg.Secure == "" {
		return nil, nil
	}
	if cfg.TLS == nil {
		return nil, errors.New("Config.Secure requires Config.TLS")
	}

	l, err := cfg.Listen("tcp", cfg.Secure)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", cfg.Secure, err)
	}
	return secure.Listen(l, cfg.TLS), nil
}

// listenHTTP opens the listener for HTTP and gRPC, and also returns its base URL.
func listenHTTP(cfg *Config) (l net.Listener, url string, err error) {
	l, err = cfg.Listen("tcp", cfg.HTTP)
	if err != nil {
		return nil, "", fmt.Errorf("listen on %s: %w", cfg.HTTP, err)
	}

	address := dialable(l.Addr().String())
	if cfg.TLS != nil {
		l = &webListener{Listener: l, tls: withBothProtocols(cfg.TLS), allowPlaintext: !cfg.Dialect.TLS}
	}

	if cfg.Dialect.TLS {
		return l, "https://" + address, nil
	}
	return l, "http://" + address, nil
}

// withBothProtocols returns a TLS configuration that supports HTTP/2 and HTTP/1.1. Like a real server, it prefers
// HTTP/2. Otherwise, proxies such as Traefik and Caddy would forward gRPC calls over HTTP/1.1, which breaks them.
func withBothProtocols(cfg *tls.Config) *tls.Config {
	cfg = cfg.Clone()
	cfg.NextProtos = append([]string{"h2", "http/1.1"}, cfg.NextProtos...)

	// A configuration that is chosen per client replaces cfg, so it needs the protocols too.
	if choose := cfg.GetConfigForClient; choose != nil {
		cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			chosen, err := choose(hello)
			if chosen != nil {
				chosen = withBothProtocols(chosen)
			}
			return chosen, err
		}
	}
	return cfg
}

// webListener accepts HTTP and gRPC connections and handles their TLS itself. To net/http they look like plaintext
// connections, so it detects HTTP/2 from their first bytes.
type webListener struct {
	net.Listener
	tls            *tls.Config
	allowPlaintext bool // also accept connections without TLS
}

// Accept implements net.Listener.
func (l *webListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &webConn{Conn: c, listener: l}, nil
}

// webConn is an HTTP or gRPC connection that may or may not use TLS. The first Read finds out from the client's first
// byte. This works because an HTTP server always reads before it writes.
type webConn struct {
	net.Conn
	listener *webListener
	inner    net.Conn // the TLS or plaintext connection; nil until the first byte arrives
}

// Read implements net.Conn.
func (c *webConn) Read(b []byte) (int, error) {
	if c.inner == nil {
		nc, isTLS, err := secure.Sniff(c.Conn)
		if err != nil {
			return 0, err
		}
		c.inner = nc
		if isTLS || !c.listener.allowPlaintext {
			c.inner = secure.Server(c.inner, c.listener.tls)
		}
	}

	return c.inner.Read(b)
}

// Write implements net.Conn.
func (c *webConn) Write(b []byte) (int, error) {
	if c.inner == nil {
		return 0, net.ErrClosed // the client has sent nothing, so we do not know whether to use TLS
	}
	return c.inner.Write(b)
}

// CloseWrite closes only the sending side, so that net/http can finish a reply while the client is still sending.
func (c *webConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
