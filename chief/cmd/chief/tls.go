package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"

	"google.golang.org/grpc/credentials"

	"github.com/goeventstore/eventstore/internal/base/pemfile"
)

// tlsSettings holds the server certificate and the CAs for verifying clients. All fields are nil if TLS is disabled.
type tlsSettings struct {
	pair                *pemfile.Renewable[*tls.Certificate]
	clientCA, managerCA *pemfile.Renewable[*x509.CertPool] // nil if the port requires no client certificate
}

// readTLS reads the CHIEF_TLS_ variables and loads the files that they name. ownPort is true if admin requests have a
// separate manager port.
func readTLS(e *environment, ownPort bool) (s tlsSettings) {
	file := func(name string) pemfile.File { return pemFile(name, e.get(name, "")) }
	cert, key := file("CHIEF_TLS_CERT"), file("CHIEF_TLS_KEY")
	clientCA, managerCA := file("CHIEF_TLS_CLIENT_CA"), file("CHIEF_TLS_MANAGER_CLIENT_CA")

	// Reject unknown TLS variables. Otherwise, a typo could leave a port unprotected.
	for _, name := range slices.Sorted(maps.Keys(e.values)) {
		if strings.HasPrefix(name, "CHIEF_TLS_") && !e.read[name] {
			e.errs = append(e.errs, fmt.Errorf("unknown variable %s: the TLS variables are %s, %s, %s and %s",
				name, cert.Setting, key.Setting, clientCA.Setting, managerCA.Setting))
		}
	}

	if cert.Path+key.Path+clientCA.Path+managerCA.Path == "" {
		return s
	}
	if managerCA.Path != "" && !ownPort {
		e.invalid("CHIEF_MANAGER_ADDRESS", "HOST:PORT, because "+managerCA.Setting+" applies to a separate manager port")
	}

	s, err := loadTLS(cert, key, clientCA, managerCA)
	if err != nil {
		e.errs = append(e.errs, err)
	}
	return s
}

// loadTLS reads the server's key pair and the optional CA files. Without managerCA, the manager port uses clientCA.
func loadTLS(cert, key, clientCA, managerCA pemfile.File) (s tlsSettings, err error) {
	s.pair, err = pemfile.NewRenewable(func(read pemfile.ReadFunc) (*tls.Certificate, error) { return pemfile.KeyPair(read, cert, key) })
	if err != nil {
		return s, err
	}

	if clientCA.Path != "" {
		s.clientCA, err = pemfile.NewRenewable(clientCA.Authorities)
		if err != nil {
			return s, err
		}
	}

	s.managerCA = s.clientCA
	if managerCA.Path != "" {
		s.managerCA, err = pemfile.NewRenewable(managerCA.Authorities)
	}
	return s, err
}

// port returns the TLS configuration for a listening port, or nil if TLS is disabled. If authorities is not nil,
// clients must present a certificate signed by one of those CAs.
func (s tlsSettings) port(authorities *pemfile.Renewable[*x509.CertPool], log *slog.Logger) *tls.Config {
	if s.pair == nil {
		return nil
	}

	c := &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return s.pair.Current(log), nil
	}}
	if authorities == nil {
		return c
	}

	c.ClientAuth = tls.RequireAndVerifyClientCert
	// Disable session resumption. Otherwise, a client could resume a session after its CA has been removed.
	c.SessionTicketsDisabled = true

	outer := c.Clone()
	outer.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		now := c.Clone()
		now.ClientCAs = authorities.Current(log)
		return now, nil
	}
	return outer
}

// renewedClient provides gRPC client credentials that use the latest certificate files for each new connection.
type renewedClient struct {
	credentials.TransportCredentials // built from the files as they were at startup
	current                          func() *tls.Config
}

// ClientHandshake implements credentials.TransportCredentials.
func (c renewedClient) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return credentials.NewTLS(c.current()).ClientHandshake(ctx, authority, raw)
}

// Clone implements credentials.TransportCredentials.
func (c renewedClient) Clone() credentials.TransportCredentials {
	return renewedClient{c.TransportCredentials.Clone(), c.current}
}

// clientTLS builds a client's TLS configuration from a CA file and a key pair. Both are optional: leave their paths
// empty.
func clientTLS(read pemfile.ReadFunc, ca, cert, key pemfile.File) (c *tls.Config, err error) {
	c = &tls.Config{}
	if ca.Path != "" {
		c.RootCAs, err = ca.Authorities(read)
		if err != nil {
			return nil, err
		}
	}

	if cert.Path+key.Path != "" {
		pair, err := pemfile.KeyPair(read, cert, key)
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{*pair}
	}
	return c, nil
}

// pemFile describes the PEM file that a variable or flag names. The file is parsed strictly, so a damaged block is an
// error. Otherwise, a port could start with only some of its CAs or part of its certificate chain.
func pemFile(setting, path string) pemfile.File {
	return pemfile.File{Setting: setting, Path: path, Strict: true}
}
