package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/pemfile"
)

// logAccess logs how official clients can connect. If some connection string gives them full access, it logs that
// string. Otherwise, it logs what they are missing. It also warns if authorization is disabled.
func (s *serve) logAccess(ctx context.Context, log *slog.Logger, secure *tls.Config, urls []string) {
	if log == nil {
		return
	}

	var nodes []string
	for _, url := range urls {
		if scheme, node, _ := strings.Cut(url, "://"); scheme == "http" || scheme == "https" {
			nodes = append(nodes, node)
		}
	}

	if target, advice := s.officialTarget(nodes, secure); target != "" {
		log.LogAttrs(ctx, slog.LevelInfo, "official clients can connect", slog.String("target", target))
	} else {
		log.LogAttrs(ctx, slog.LevelInfo, "cannot suggest a connection string for official clients",
			slog.String("address", strings.Join(nodes, ",")), slog.String("reason", advice))
	}

	if s.NoAuth {
		log.LogAttrs(ctx, slog.LevelWarn, "authorization is disabled by --no-auth: any client can read, change and delete everything")
	}
}

// officialTarget returns a connection string for this server that works in the official KurrentDB client libraries. If
// it can't build one, it returns a hint for the user instead. Neither result contains a password.
func (s *serve) officialTarget(nodes []string, secure *tls.Config) (target, advice string) {
	host, port, _ := net.SplitHostPort(nodes[0])
	gossiped := host // in a cluster, clients connect to the host that gossip advertises
	if len(nodes) > 1 && s.Advertise != "" {
		gossiped = s.Advertise
	}
	bothLoopback := gossiped == "localhost" && host == "127.0.0.1"
	switch {
	case !s.NoAuth && secure == nil:
		return "", "they do not send credentials without TLS, so they have only anonymous access: use eventstore dev, or add --no-auth"
	case !s.NoAuth:
		return "", "they need credentials in their connection string, and a tlsCAFile unless they trust the issuer of --tls-cert"
	case gossiped != host && !bothLoopback:
		return "", "they follow gossip to --advertise-host, so they must reach these ports at " + gossiped
	}

	if file := s.caFile(secure, host, gossiped); file != "" {
		return "kurrentdb://" + strings.Join(nodes, ",") + "?tlsCAFile=" + file, ""
	}
	if file := s.caFile(secure, "localhost"); file != "" && len(nodes) == 1 && host == "127.0.0.1" {
		return "kurrentdb://localhost:" + port + "?tlsCAFile=" + file, ""
	}
	if s.dialect.TLS {
		return "", "they need a host name from --tls-cert in their connection string, and a tlsCAFile unless they trust its issuer"
	}
	return "kurrentdb://" + strings.Join(nodes, ",") + "?tls=false", ""
}

// plainPath matches file paths that need no escaping in a connection string. We suggest only these paths, because
// official clients differ in how they unescape.
var plainPath = regexp.MustCompile(`^[\w./:~-]+$`)

// caFile returns the path of the server's certificate, if clients can use that same file as their trusted root. It must
// be self-signed, valid for all of hosts, and accepted by every official client. Otherwise, caFile returns "".
func (s *serve) caFile(secure *tls.Config, hosts ...string) string {
	// The file must be plain PEM, because official clients cannot read other encodings, such as UTF-16.
	if secure == nil || s.Generate || !pemfile.IsPlain(s.TLSCert) {
		return ""
	}

	// The Node.js client rejects a server that presents a CA certificate.
	pair, err := secure.GetCertificate(nil)
	if err != nil || pair.Leaf == nil || pair.Leaf.IsCA {
		return ""
	}

	// The certificate must be self-signed to serve as its own root.
	leaf, roots := pair.Leaf, x509.NewCertPool()
	if leaf.CheckSignature(leaf.SignatureAlgorithm, leaf.RawTBSCertificate, leaf.Signature) != nil {
		return ""
	}

	roots.AddCert(leaf)
	for _, host := range hosts {
		if _, err := leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots}); err != nil {
			return ""
		}
	}

	path, err := filepath.Abs(s.TLSCert)
	if path = filepath.ToSlash(path); err != nil || !plainPath.MatchString(path) {
		return ""
	}
	return path
}
