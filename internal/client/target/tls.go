package target

import (
	"crypto/tls"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore/internal/base/pemfile"
	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// TLS has the TLS settings of a target.
type TLS struct {
	On         bool
	CA         string // a file with the certificates to trust instead of the system's
	ServerName string
	SkipVerify bool
	UserCert   string // a file with the certificate of the client
	UserKey    string // a file with its private key

	Logger *slog.Logger // gets the warnings of Loader. It may be nil

	files *pemfile.Renewable[*tls.Config] // reloads the files when they change; nil until t.Config is called
}

// Loader returns a function that returns the configuration for the current contents of the files, so that a running
// client picks up renewed certificates. While the files are unusable, the function logs a warning and returns the last
// good configuration. first is the result of Config. Loader returns nil if first is nil or no file is configured.
func (t *TLS) Loader(first *tls.Config) func() *tls.Config {
	hasFiles := t.CA != "" || t.UserCert != ""
	if first == nil || !hasFiles {
		return nil
	}
	return func() *tls.Config { return t.files.Current(t.Logger) }
}

// Config returns the TLS configuration for the settings.
func (t *TLS) Config() (_ *tls.Config, err error) {
	t.files, err = pemfile.NewRenewable(t.load)
	if err != nil {
		hasPassword := func(name string) bool { return secure.FindPassword(name) != "" }
		if slices.ContainsFunc([]string{t.CA, t.UserCert, t.UserKey}, hasPassword) {
			err = transport.Argument("cannot load a TLS file, whose name is not shown because it may contain a password; " +
				"give only a path in tlsCA, userCertFile and userKeyFile, and separate keys with &")
		}
		return nil, err
	}
	return t.files.Current(nil), nil
}

func (t *TLS) load(read pemfile.ReadFunc) (*tls.Config, error) {
	c := &tls.Config{
		ServerName:         t.ServerName,
		InsecureSkipVerify: t.SkipVerify, // #nosec G402 -- the user opts in with tlsInsecureSkipVerify=true
	}

	if t.CA != "" {
		pool, err := pemfile.File{Setting: "key tlsCA", Path: t.CA}.Authorities(read)
		if err != nil {
			return nil, transport.Argument("%w", err)
		}
		c.RootCAs = pool
	}

	if t.UserCert != "" {
		cert := pemfile.File{Setting: "key userCertFile", Path: t.UserCert}
		pair, err := pemfile.KeyPair(read, cert, pemfile.File{Setting: "key userKeyFile", Path: t.UserKey})
		if err != nil {
			return nil, transport.Argument("%w", err)
		}
		c.Certificates = []tls.Certificate{*pair}
	}
	return c, nil
}
