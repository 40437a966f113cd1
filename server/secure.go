package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/goeventstore/eventstore/internal/base/secure"
)

// listenTCP opens the address for TCP clients and returns the scheme of its URL.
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

// listenSecure opens the address for clients with TLS. It returns nil without Config.Secure.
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

// listenHTTP opens the address of the HTTP side and returns its URL.
func listenHTTP(cfg *Config) (l net.Listener, url string, err error) {
	l, err = cfg.Listen("tcp", cfg.HTTP)
	if err != nil {
		return nil, "", fmt.Errorf("listen on %s: %w", cfg.HTTP, err)
	}
	address := dialable(l.Addr().String())
	if cfg.TLS != nil {
		l = &webListener{Listener: l, tls: withBothProtocols(cfg.TLS), plainToo: !cfg.Dialect.TLS}
	}
	if cfg.Dialect.TLS {
		return l, "https://" + address, nil
	}
	return l, "http://" + address, nil
}

// withBothProtocols returns a configuration that prefers HTTP/2, as a real server does. Proxies such as Traefik and
// Caddy offer both protocols, and forward gRPC calls over the one that the server chooses.
func withBothProtocols(cfg *tls.Config) *tls.Config {
	cfg = secure.AtLeast12(cfg)
	cfg.NextProtos = append([]string{"h2", "http/1.1"}, cfg.NextProtos...)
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

// webListener accepts connections with TLS for HTTP and gRPC. The http package does not see that they have TLS, and tells
// HTTP/2 from HTTP/1.1 by the first bytes.
type webListener struct {
	net.Listener
	tls      *tls.Config
	plainToo bool // connections without TLS are accepted too
}

// Accept implements net.Listener.
func (l *webListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &webConn{Conn: c, listener: l}, nil
}

// webConn is a connection of a webListener. The server reads before it writes, and the first Read decides about TLS.
type webConn struct {
	net.Conn
	listener *webListener
	inner    net.Conn // nil before the first byte
}

// Read implements net.Conn.
func (c *webConn) Read(b []byte) (int, error) {
	if c.inner == nil {
		nc, isTLS, err := secure.Sniff(c.Conn)
		if err != nil {
			return 0, err
		}
		if c.inner = nc; isTLS || !c.listener.plainToo {
			c.inner = secure.Server(c.inner, c.listener.tls)
		}
	}
	return c.inner.Read(b)
}

// Write implements net.Conn.
func (c *webConn) Write(b []byte) (int, error) {
	if c.inner == nil {
		return 0, net.ErrClosed // the client has sent nothing
	}
	return c.inner.Write(b)
}

// CloseWrite lets the http package end a reply while the client still sends.
func (c *webConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
