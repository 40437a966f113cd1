package target

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// TLS has the TLS settings of a target.
type TLS struct {
	On         bool
	CA         string // a file with the certificates that are trusted instead of those of the system
	ServerName string
	SkipVerify bool
	UserCert   string // a file with the certificate of the client
	UserKey    string // a file with its private key

	Logger *slog.Logger // gets the warnings of Loader. It may be nil

	files *secure.Renewable[*tls.Config] // Config sets it
}

// Loader returns a function that returns the configuration for the current contents of the files, so that a running
// client picks up renewed certificates. While the files are unusable, the function logs a warning and returns the last
// good configuration. first is the result of Config. Loader returns nil if first is nil or no file is configured.
func (t *TLS) Loader(first *tls.Config) func() *tls.Config {
	if first == nil || t.CA == "" && t.UserCert == "" {
		return nil
	}
	return func() *tls.Config { return t.files.Current(t.Logger) }
}

// Config returns the TLS configuration for the settings.
func (t *TLS) Config() (_ *tls.Config, err error) {
	if t.files, err = secure.NewRenewable(t.load); err != nil {
		if slices.ContainsFunc([]string{t.CA, t.UserCert, t.UserKey}, func(name string) bool { return secure.FindPassword(name) != "" }) {
			err = transport.Argument("cannot load a TLS file, whose name is not shown because it may contain a password; give only a path " +
				"in tlsCA, userCertFile and userKeyFile, and separate keys with &")
		}
		return nil, err
	}
	return t.files.Current(nil), nil
}

func (t *TLS) load(read secure.ReadFunc) (*tls.Config, error) {
	c := &tls.Config{
		MinVersion:         tls.VersionTLS12,
		ServerName:         t.ServerName,
		InsecureSkipVerify: t.SkipVerify, // #nosec G402 -- the key tlsInsecureSkipVerify asks for it
	}
	var err error
	if t.CA != "" {
		c.RootCAs, err = t.trusted(read)
	}
	if err == nil && t.UserCert != "" {
		c.Certificates, err = t.userCertificate(read)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (t *TLS) trusted(read secure.ReadFunc) (*x509.CertPool, error) {
	b, err := readFile(read, "tlsCA", t.CA)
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

func (t *TLS) userCertificate(read secure.ReadFunc) ([]tls.Certificate, error) {
	certificate, err := readFile(read, "userCertFile", t.UserCert)
	if err != nil {
		return nil, err
	}
	key, err := readFile(read, "userKeyFile", t.UserKey)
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
func readFile(read secure.ReadFunc, key, name string) ([]byte, error) {
	b, err := read(name)
	switch {
	case err != nil:
		return nil, transport.Argument("key %s: %w", key, err)
	case bytes.HasPrefix(b, []byte("\xff\xfe")) || bytes.HasPrefix(b, []byte("\xfe\xff")):
		return nil, transport.Argument("key %s: %s is encoded in UTF-16: save it as UTF-8", key, name)
	}
	return bytes.TrimPrefix(b, []byte("\uFEFF")), nil
}
