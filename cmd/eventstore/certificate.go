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

// loadCertificate builds a TLS configuration from --tls-cert and --tls-key, or returns nil if they are not set. Each
// handshake uses the files' current contents, so a renewed certificate needs no restart. log may be nil.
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

	return &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return files.Current(log), nil
	}}, nil
}

// generateCertificate returns a TLS configuration with a new self-signed certificate. Clients can fetch the certificate
// from the server and trust it, as they do with a real server in development mode.
func generateCertificate() (*tls.Config, error) {
	own, err := localcert.SelfSigned()
	return &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own, nil }}, err
}

// trustOnly returns a client TLS configuration that accepts only the given server's current certificate, whatever host
// names it lists. server must come from loadCertificate or generateCertificate.
func trustOnly(server *tls.Config) *tls.Config {
	return &tls.Config{
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection checks the certificate
		VerifyConnection: func(state tls.ConnectionState) error {
			own, err := server.GetCertificate(nil)
			if err == nil && !bytes.Equal(state.PeerCertificates[0].Raw, own.Certificate[0]) {
				err = errors.New("the server's certificate does not match --tls-cert")
			}
			return err
		},
	}
}

// watchCAFile loads the tlsCA file for all HTTP clients created from now on, and reloads it when it changes.
// Otherwise, each new client would read the file itself, and fail if a renewal had only half written it.
func (r *remote) watchCAFile(log *slog.Logger) error {
	var o targets.Options
	o.Logger = log
	(*targets.Target)(&r.target).Apply(&o)
	first, err := o.TargetTLS.Config()
	r.loadTLS = o.TargetTLS.Loader(first)
	return err
}
