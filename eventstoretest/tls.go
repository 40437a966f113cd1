package eventstoretest

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/goeventstore/eventstore/internal/secure"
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

// identity is the certificate of a server.
type identity struct {
	config *tls.Config
	trust  *tls.Config // for clients of the server
	ca     string      // the file with the certificate of the authority
}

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
func (cfg *config) useIdentity(id *identity) {
	if id == nil {
		return
	}
	cfg.server.TLS = id.config
	if !cfg.server.Dialect.TLS { // otherwise every port uses TLS
		cfg.server.Secure = cmp.Or(cfg.server.Secure, "127.0.0.1:0")
	}
}

// newIdentity makes a certificate, and an authority that signs it. Both are valid at the time of the bubble in which the
// test runs. One certificate cannot be both, because the official clients for Node and Rust refuse that.
func newIdentity(tb testing.TB) (*identity, error) {
	tb.Helper()
	authority, err := newCertificate(&x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "eventstoretest authority"},
		KeyUsage: x509.KeyUsageCertSign, IsCA: true,
	}, nil)
	if err != nil {
		return nil, err
	}
	own, err := newCertificate(&x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "eventstoretest"},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}, DNSNames: []string{"localhost"},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, authority)
	if err != nil {
		return nil, err
	}
	ca := filepath.Join(tb.TempDir(), "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Leaf.Raw}), 0o600); err != nil {
		return nil, err
	}
	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost", MinVersion: tls.VersionTLS12}
	trust.RootCAs.AddCert(authority.Leaf)
	return &identity{config: &tls.Config{Certificates: []tls.Certificate{*own}}, trust: trust, ca: ca}, nil
}

// newCertificate makes a certificate with a new key. Without a signer, it signs itself.
func newCertificate(template *x509.Certificate, signer *tls.Certificate) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("create a key: %w", err)
	}
	now := time.Now()
	template.NotBefore, template.NotAfter, template.BasicConstraintsValid = now.Add(-time.Hour), now.AddDate(100, 0, 0), true
	if signer == nil {
		signer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, signer.Leaf, key.Public(), signer.PrivateKey)
	if err != nil {
		return nil, fmt.Errorf("create a certificate: %w", err)
	}
	leaf, err := x509.ParseCertificate(der)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
