package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/certs"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// certificateOf writes a certificate of this kind and its key to files. It is valid in virtual time too.
func certificateOf(t *testing.T, kind string) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "node"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: []string{"localhost"},
		NotBefore: time.Unix(0, 0), NotAfter: time.Now().AddDate(1, 0, 0), BasicConstraintsValid: true, IsCA: kind == "ca",
	}
	issuer, signer := template, private
	cert, key = filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	switch kind {
	case "issued":
		issuer = &x509.Certificate{Subject: pkix.Name{CommonName: "issuer"}}
		signer, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		require.NoError(t, err)
	case "localhost":
		template.IPAddresses = nil
	case "other-name":
		template.IPAddresses, template.DNSNames = nil, []string{"events.example"}
	case "expired":
		template.NotAfter = time.Unix(1, 0)
	case "odd-path":
		cert += "&x"
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer, private.Public(), signer)
	require.NoError(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	if kind == "UTF-16" {
		text = certs.UTF16(text)
	}
	require.NoError(t, os.WriteFile(cert, text, 0o600))
	der, err = x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	return cert, key
}

// loggedAccess starts a server in memory, and returns what it logs for official clients. If that is a connection string,
// it must allow an append and a read of $all.
func loggedAccess(t *testing.T, s *serve) (message, target string) {
	t.Helper()
	s.TCP, s.HTTP, s.Insecure = "127.0.0.1:0", "127.0.0.1:0", true
	require.NoError(t, s.Validate())
	synctest.Test(t, func(t *testing.T) {
		secure, err := loadCertificate(s.TLSCert, s.TLSKey, nil)
		require.NoError(t, err)
		network := memnet.New()
		srv, urls, err := s.start(t.Context(), server.Config{
			Listen: network.Listen, TLS: secure, DB: s.DB, Dialect: s.dialect, AdvertiseHost: s.Advertise, NoAuth: s.NoAuth,
		})
		require.NoError(t, err)
		defer func() { require.NoError(t, srv.Close()) }()
		var log bytes.Buffer
		s.logAccess(t.Context(), slog.New(slog.NewJSONHandler(&log, nil)), secure, urls)
		require.NotContains(t, log.String(), "changeit")
		var line struct{ Msg, Reason, Target string }
		require.NoError(t, json.NewDecoder(&log).Decode(&line))
		if message, target = line.Msg+line.Reason, line.Target; target == "" {
			return
		}
		c, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(network.Dial))
		require.NoError(t, err, target)
		defer func() { require.NoError(t, c.Close()) }()
		useFully(t, c)
	})
	return message, target
}

// useFully appends an event and reads $all, which anonymous clients may not do.
func useFully(t *testing.T, c *eventstore.Client) {
	t.Helper()
	_, err := c.AppendOne(t.Context(), "order-7", eventstore.Any, eventstore.JSONEvent("placed", nil))
	require.NoError(t, err)
	for _, err := range c.ReadAll(t.Context(), eventstore.Start) {
		require.NoError(t, err)
	}
}

func TestTheConnectionStringInTheLogWorks(t *testing.T) {
	cert, key := certificateOf(t, "self-signed")
	for _, dialect := range testenv.ByLane([]string{"4.1", "26.1"}, server.DialectNames()) {
		for _, base := range []serve{{}, {DB: "db"}, {Cluster: 3}, {Advertise: "events.example"}, {Cluster: 3, Advertise: "localhost"}} {
			for mode := range 4 {
				s := base
				s.Dialect, s.NoAuth = dialect, mode&1 != 0
				if mode&2 != 0 {
					s.TLSCert, s.TLSKey = cert, key
				}
				t.Run(fmt.Sprint(dialect, " ", s.DB, s.Cluster, s.Advertise, " ", mode), func(t *testing.T) {
					if s.DB != "" {
						s.DB = t.TempDir()
					}
					message, target := loggedAccess(t, &s)
					require.Contains(t, message, []string{"eventstore dev, or add --no-auth", "can connect", "need credentials", "can connect"}[mode])
					require.Equal(t, s.NoAuth, target != "")
				})
			}
		}
	}
}

func TestTheLogSaysWhatAConnectionStringLacks(t *testing.T) {
	for _, c := range []struct {
		certificate string
		serve       serve
		want        string
	}{
		{"localhost", serve{Dialect: "26.1"}, `kurrentdb://localhost:\d+\?tlsCAFile=`},
		{"localhost", serve{Dialect: "26.1", Cluster: 3}, "need a host name"},
		{"other-name", serve{Dialect: "26.1"}, "need a host name"},
		{"issued", serve{Dialect: "26.1"}, "a tlsCAFile"},
		{"ca", serve{Dialect: "26.1"}, "a tlsCAFile"},
		{"expired", serve{Dialect: "26.1"}, "a tlsCAFile"},
		{"odd-path", serve{Dialect: "26.1"}, "a tlsCAFile"},
		{"UTF-16", serve{Dialect: "26.1"}, "a tlsCAFile"},
		{"issued", serve{Dialect: "4.1"}, `\?tls=false$`},
		{"self-signed", serve{Dialect: "26.1", Cluster: 3, Advertise: "events.example"}, "reach these ports at events.example"},
	} {
		t.Run(c.certificate, func(t *testing.T) {
			c.serve.NoAuth = true
			c.serve.TLSCert, c.serve.TLSKey = certificateOf(t, c.certificate)
			message, target := loggedAccess(t, &c.serve)
			require.Regexp(t, c.want, message+target)
		})
	}
}

func TestTheTargetOfAClusterWithTLSWorks(t *testing.T) {
	t.Parallel()
	cert, key := certificateOf(t, "self-signed")
	synctest.Test(t, func(t *testing.T) {
		secure, err := loadCertificate(cert, key, nil)
		require.NoError(t, err)
		network, s := memnet.New(), serve{Cluster: 3, dialect: server.Dialect261()}
		srv, urls, err := s.start(t.Context(), server.Config{Listen: network.Listen, TLS: secure, Dialect: s.dialect, NoAuth: true})
		require.NoError(t, err)
		defer func() { require.NoError(t, srv.Close()) }()
		c, err := eventstore.Connect(t.Context(), urls[len(urls)-1]+"&tlsCA="+filepath.ToSlash(cert), eventstore.WithDialer(network.Dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		useFully(t, c)
	})
}

func TestTheConnectionStringsInTheHelpWork(t *testing.T) {
	t.Parallel()
	targets := regexp.MustCompile(`\w+://\S+`).FindAllString(new(serve).Help(), -1)
	require.Len(t, targets, 3)
	for _, target := range targets {
		args := []string{"--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0"}
		if !strings.Contains(target, "@") {
			args = append(args, "--no-auth")
		}
		p := start(t, args...)
		own := strings.NewReplacer("127.0.0.1:1113", strings.TrimPrefix(p.tcp, "tcp://"), "127.0.0.1:2113", strings.TrimPrefix(p.http, "http://"))
		require.NotEqual(t, target, own.Replace(target))
		c, err := eventstore.Connect(t.Context(), own.Replace(target))
		require.NoError(t, err)
		useFully(t, c)
		require.NoError(t, c.Close())
	}
}
