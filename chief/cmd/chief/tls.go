package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/grpc/credentials"

	"github.com/goeventstore/eventstore/internal/base/secure"
)

// tlsSettings have the TLS of the ports. All are nil without TLS.
type tlsSettings struct {
	pair                *secure.Renewable[*tls.Certificate]
	clientCA, managerCA *secure.Renewable[*x509.CertPool] // nil if the clients of the port need no certificate
}

// readTLS reads the variables for TLS and their files. ownPort says whether the manager has a port of its own.
func readTLS(e *environment, ownPort bool) (s tlsSettings) {
	file := func(name string) pemFile { return pemFile{name, e.get(name, "")} }
	cert, key := file("CHIEF_TLS_CERT"), file("CHIEF_TLS_KEY")
	clientCA, managerCA := file("CHIEF_TLS_CLIENT_CA"), file("CHIEF_TLS_MANAGER_CLIENT_CA")
	for _, name := range slices.Sorted(maps.Keys(e.values)) {
		if strings.HasPrefix(name, "CHIEF_TLS_") && !e.read[name] { // a wrong name must not leave a port open
			e.errs = append(e.errs, fmt.Errorf("unknown variable %s: the TLS variables are %s, %s, %s and %s",
				name, cert.setting, key.setting, clientCA.setting, managerCA.setting))
		}
	}
	if cert.path+key.path+clientCA.path+managerCA.path == "" {
		return s
	}
	if managerCA.path != "" && !ownPort {
		e.invalid("CHIEF_MANAGER_ADDRESS", "HOST:PORT, because "+managerCA.setting+" applies to a separate manager port")
	}
	var err error
	s.pair, err = secure.NewRenewable(func(read secure.ReadFunc) (*tls.Certificate, error) { return keyPair(read, cert, key) })
	if err == nil && clientCA.path != "" {
		s.clientCA, err = secure.NewRenewable(clientCA.authorities)
	}
	s.managerCA = s.clientCA
	if err == nil && managerCA.path != "" {
		s.managerCA, err = secure.NewRenewable(managerCA.authorities)
	}
	if err != nil {
		e.errs = append(e.errs, err)
	}
	return s
}

// port returns the configuration of a port, or nil without TLS. Unless authorities is nil, each client needs a
// certificate from them.
func (s tlsSettings) port(authorities *secure.Renewable[*x509.CertPool], log *slog.Logger) *tls.Config {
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
func clientTLS(read secure.ReadFunc, ca, cert, key pemFile) (c *tls.Config, err error) {
	c = &tls.Config{MinVersion: tls.VersionTLS12}
	if ca.path != "" {
		if c.RootCAs, err = ca.authorities(read); err != nil {
			return nil, err
		}
	}
	if cert.path+key.path != "" {
		pair, err := keyPair(read, cert, key)
		if err != nil {
			return nil, err
		}
		c.Certificates = []tls.Certificate{*pair}
	}
	return c, nil
}

// pemFile is a file with certificates or a key, and the variable or flag that names it.
type pemFile struct{ setting, path string }

func (f pemFile) errorf(format string, args ...any) error {
	return fmt.Errorf("%s: %s %w", f.setting, f.path, fmt.Errorf(format, args...))
}

// text returns the text of the file, which must have a block of a kind such as CERTIFICATE. It removes what editors add
// and package pem does not accept: a byte-order mark, UTF-16, indentation and blank lines.
func (f pemFile) text(read secure.ReadFunc, kind string) ([]byte, error) {
	if f.path == "" {
		return nil, fmt.Errorf("%s is not set: it must be a PEM file with the %s", f.setting, strings.ToLower(kind))
	}
	if strings.Contains(f.path, "-----BEGIN") { // an error of the file system would print the key
		return nil, fmt.Errorf("%s must be the path of a file, not its content", f.setting)
	}
	data, err := read(f.path)
	if err == nil {
		data, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.setting, err)
	}
	var text []byte
	// Files that were joined can have a mark in the middle, and no line end between them.
	joined := strings.NewReplacer("\ufeff", "", "-----BEGIN", "\n-----BEGIN").Replace(string(data))
	for line := range strings.FieldsFuncSeq(joined, func(r rune) bool { return r == '\r' || r == '\n' }) {
		if line = strings.TrimSpace(line); line != "" {
			text = append(append(text, line...), '\n')
		}
	}
	if !bytes.Contains(text, []byte(kind+"-----")) {
		return nil, f.errorf("has no %s in PEM format, which begins with the line -----BEGIN %s-----", strings.ToLower(kind), kind)
	}
	blocks := 0
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		blocks++
	}
	if blocks != bytes.Count(text, []byte("-----BEGIN")) { // package pem skips a damaged block
		return nil, f.errorf("is corrupt or incomplete: copy it again")
	}
	return text, nil
}

// authorities returns the certificates in the file.
func (f pemFile) authorities(read secure.ReadFunc) (*x509.CertPool, error) {
	text, err := f.text(read, "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, f.errorf("has no valid certificate")
	}
	return pool, nil
}

// keyPair reads a certificate and its private key. Both can be in the same file.
func keyPair(read secure.ReadFunc, cert, key pemFile) (*tls.Certificate, error) {
	certText, err := cert.text(read, "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	keyText, err := key.text(read, "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	if bytes.Contains(keyText, []byte("BEGIN ENCRYPTED")) || bytes.Contains(keyText, []byte("4,ENCRYPTED")) {
		return nil, key.errorf("has a password-protected key: remove the password, for example with openssl pkey")
	}
	pair, err := tls.X509KeyPair(certText, keyText)
	if err != nil {
		return nil, fmt.Errorf("%s %s and %s %s: %w", cert.setting, cert.path, key.setting, key.path, err)
	}
	return &pair, nil
}
