package main

import (
	"bytes"
	"crypto/tls"
	"errors"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/base/pemfile"
	targets "github.com/goeventstore/eventstore/internal/client/target"
)

// loadCertificate returns the settings for the flags --tls-cert and --tls-key, or nil without them. Each handshake gets
// the certificate that the files have then. log may be nil.
func loadCertificate(cert, key string, log *slog.Logger) (*tls.Config, error) {
	if cert == "" {
		return nil, nil
	}
	files, err := pemfile.NewRenewable(func(read pemfile.ReadFunc) (*tls.Certificate, error) {
		return pemfile.KeyPair(read, pemfile.File{Setting: "--tls-cert", Path: cert}, pemfile.File{Setting: "--tls-key", Path: key})
	})
	if err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return files.Current(log), nil
	}}, nil
}

// generateCertificate is loadCertificate for a new certificate that signs itself. Like that of a real server in
// development mode, clients can fetch it from the server and trust it.
func generateCertificate() (*tls.Config, error) {
	own, err := localcert.SelfSigned()
	return &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own, nil }}, err
}

// trustOnly returns the TLS settings of a client that accepts only the current certificate of a result of
// loadCertificate, whatever names it has.
func trustOnly(server *tls.Config) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, InsecureSkipVerify: true, //nolint:gosec // VerifyConnection checks the certificate
		VerifyConnection: func(state tls.ConnectionState) error {
			own, err := server.GetCertificate(nil)
			if err == nil && !bytes.Equal(state.PeerCertificates[0].Raw, own.Certificate[0]) {
				err = errors.New("the server's certificate does not match --tls-cert")
			}
			return err
		},
	}
}

// followAuthorities makes all later clients for the HTTP API share the file of the key tlsCA. Otherwise each new one
// would read it, and fail in the middle of a renewal.
func (r *remote) followAuthorities(log *slog.Logger) error {
	var o targets.Options
	o.Logger = log
	(*targets.Target)(&r.target).Apply(&o)
	first, err := o.TargetTLS.Config()
	r.loadTLS = o.TargetTLS.Loader(first)
	return err
}
