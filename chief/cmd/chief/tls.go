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

// tlsSettings have the TLS of the ports. All are nil without TLS.
type tlsSettings struct {
	pair                *pemfile.Renewable[*tls.Certificate]
	clientCA, managerCA *pemfile.Renewable[*x509.CertPool] // nil if the clients of the port need no certificate
}

// readTLS reads the variables for TLS and their files. ownPort says whether the manager has a port of its own.
func readTLS(e *environment, ownPort bool) (s tlsSettings) {
	file := func(name string) pemfile.File { return pemFile(name, e.get(name, "")) }
	cert, key := file("CHIEF_TLS_CERT"), file("CHIEF_TLS_KEY")
	clientCA, managerCA := file("CHIEF_TLS_CLIENT_CA"), file("CHIEF_TLS_MANAGER_CLIENT_CA")
	for _, name := range slices.Sorted(maps.Keys(e.values)) {
		if strings.HasPrefix(name, "CHIEF_TLS_") && !e.read[name] { // a wrong name must not leave a port open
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
	var err error
	s.pair, err = pemfile.NewRenewable(func(read pemfile.ReadFunc) (*tls.Certificate, error) { return pemfile.KeyPair(read, cert, key) })
	if err == nil && clientCA.Path != "" {
		s.clientCA, err = pemfile.NewRenewable(clientCA.Authorities)
	}
	s.managerCA = s.clientCA
	if err == nil && managerCA.Path != "" {
		s.managerCA, err = pemfile.NewRenewable(managerCA.Authorities)
	}
	if err != nil {
		e.errs = append(e.errs, err)
	}
	return s
}

// port returns the configuration of a port, or nil without TLS. Unless authorities is nil, each client needs a
// certificate from them.
func (s tlsSettings) port(authorities *pemfile.Renewable[*x509.CertPool], log *slog.Logger) *tls.Config {
	if s.pair == nil {
		return nil
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return s.pair.Current(log), nil
	}}
	if authorities == nil {
		return c
	}
	c.ClientAuth = tls.RequireAndVerifyClientCert
	c.SessionTicketsDisabled = true // a resumed session could outlive the authority that has admitted it
	outer := c.Clone()
	outer.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		now := c.Clone()
		now.ClientCAs = authorities.Current(log)
		return now, nil
	}
	return outer
}

// renewedClient is the TLS of a gRPC client whose files can be renewed.
type renewedClient struct {
	credentials.TransportCredentials // of the start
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

// clientTLS returns the configuration of a client. Files without a path are not used.
func clientTLS(read pemfile.ReadFunc, ca, cert, key pemfile.File) (c *tls.Config, err error) {
	c = &tls.Config{MinVersion: tls.VersionTLS12}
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

// pemFile returns the file that a variable or flag names. A damaged block in it is an error, so that no port starts with only a
// part of its authorities or of its chain.
func pemFile(setting, path string) pemfile.File {
	return pemfile.File{Setting: setting, Path: path, Strict: true}
}
