// Package localcert generates the TLS certificate of a local test server.
package localcert

import (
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
	"time"
)

// Identity is a certificate for 127.0.0.1, ::1 and localhost.
type Identity struct {
	Server *tls.Config
	Client *tls.Config // trusts only this certificate
	CAFile string      // has the certificate of the authority
}

// New generates a CA and a certificate signed by it, and writes the CA certificate to dir. The keys stay in memory. A
// single self-signed certificate would not do, because the official Node and Rust clients reject it.
func New(dir string) (*Identity, error) {
	authority, err := newCertificate(&x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: "eventstoretest authority"},
		KeyUsage:     x509.KeyUsageCertSign,
		IsCA:         true,
	}, nil)
	if err != nil {
		return nil, err
	}
	own, err := newCertificate(serverTemplate(), authority)
	if err != nil {
		return nil, err
	}

	ca, err := filepath.Abs(filepath.Join(dir, "ca.pem")) // clients may run in another directory
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Leaf.Raw}), 0o600); err != nil {
		return nil, err
	}

	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	trust.RootCAs.AddCert(authority.Leaf)
	return &Identity{Server: &tls.Config{Certificates: []tls.Certificate{*own}}, Client: trust, CAFile: ca}, nil
}

// SelfSigned generates a certificate for the same hosts as New, but without a CA and without a file.
func SelfSigned() (*tls.Certificate, error) { return newCertificate(serverTemplate(), nil) }

func serverTemplate() *x509.Certificate {
	return &x509.Certificate{
		SerialNumber: big.NewInt(2),
		Subject:      pkix.Name{CommonName: "eventstoretest"},
		IPAddresses:  []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback},
		DNSNames:     []string{"localhost"},
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
}

// newCertificate creates a certificate with a new key. If signer is nil, the certificate is self-signed.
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
