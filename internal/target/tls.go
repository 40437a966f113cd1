package target

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"os"
	"sync"

	"github.com/goeventstore/eventstore/internal/transport"
)

// TLS has the TLS settings of a target.
type TLS struct {
	On         bool
	CA         string // a file with the certificates that are trusted instead of those of the system
	ServerName string
	SkipVerify bool
	UserCert   string // a file with the certificate of the client
	UserKey    string // a file with its private key
}

// maxFileSize is how many bytes a file with certificates or with a key may have.
const maxFileSize = 1 << 20

// Loader returns a function that reads the files with the certificates again, for clients that run when they change.
// If that fails, the function returns the last configuration. Without a file, Loader returns nil.
func (t *TLS) Loader(last *tls.Config) func() *tls.Config {
	if t.CA == "" && t.UserCert == "" {
		return nil
	}
	var mu sync.Mutex
	return func() *tls.Config {
		mu.Lock()
		defer mu.Unlock()
		if c, err := t.Config(); err == nil {
			last = c
		}
		return last
	}
}

// Config returns the TLS configuration for the settings.
func (t *TLS) Config() (*tls.Config, error) {
	c := &tls.Config{
		MinVersion:         tls.VersionTLS12,
		ServerName:         t.ServerName,
		InsecureSkipVerify: t.SkipVerify, // #nosec G402 -- the key tlsInsecureSkipVerify asks for it
	}
	var err error
	if t.CA != "" {
		c.RootCAs, err = t.trusted()
	}
	if err == nil && t.UserCert != "" {
		c.Certificates, err = t.userCertificate()
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (t *TLS) trusted() (*x509.CertPool, error) {
	b, err := readFile("tlsCA", t.CA)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if c, err := x509.ParseCertificate(b); err == nil { // the official .NET client also reads DER
		pool.AddCert(c)
	} else if !pool.AppendCertsFromPEM(b) {
		return nil, transport.Argument("key tlsCA: %s contains no certificate in PEM format", t.CA)
	}
	return pool, nil
}

func (t *TLS) userCertificate() ([]tls.Certificate, error) {
	certificate, err := readFile("userCertFile", t.UserCert)
	if err != nil {
		return nil, err
	}
	key, err := readFile("userKeyFile", t.UserKey)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		return nil, transport.Argument("keys userCertFile and userKeyFile: want a certificate and its key in PEM format in %s and %s: %w",
			t.UserCert, t.UserKey, err)
	}
	return []tls.Certificate{pair}, nil
}

// readFile returns the file that a key of the target names, without a byte-order mark.
func readFile(key, name string) ([]byte, error) {
	f, err := os.Open(name) // #nosec G304 -- the target names it
	if err != nil {
		return nil, transport.Argument("key %s: %w", key, err)
	}
	defer f.Close() //nolint:errcheck // it was only read
	b, err := io.ReadAll(io.LimitReader(f, maxFileSize+1))
	switch {
	case err != nil:
		return nil, transport.Argument("key %s: %w", key, err)
	case len(b) > maxFileSize:
		return nil, transport.Argument("key %s: %s has more than %d bytes", key, name, maxFileSize)
	case bytes.HasPrefix(b, []byte("\xff\xfe")) || bytes.HasPrefix(b, []byte("\xfe\xff")):
		return nil, transport.Argument("key %s: %s is in UTF-16: save it in UTF-8", key, name)
	}
	return bytes.TrimPrefix(b, []byte("\uFEFF")), nil
}
