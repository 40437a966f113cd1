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

// logAccess logs a connection string for official clients if there is one that allows each request. Otherwise it logs
// what they need. It also warns if authorization is off.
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

// officialTarget returns either a connection string for the nodes, or advice. Neither has a password.
func (s *serve) officialTarget(nodes []string, secure *tls.Config) (target, advice string) {
	host, port, _ := net.SplitHostPort(nodes[0])
	gossiped := host // a client with several nodes connects to the host that gossip names
	if len(nodes) > 1 && s.Advertise != "" {
		gossiped = s.Advertise
	}
	switch {
	case !s.NoAuth && secure == nil:
		return "", "they do not send credentials without TLS, so they have only anonymous access: use eventstore dev, or add --no-auth"
	case !s.NoAuth:
		return "", "they need credentials in their connection string, and a tlsCAFile unless they trust the issuer of --tls-cert"
	case gossiped != host && (gossiped != "localhost" || host != "127.0.0.1"):
		return "", "they follow gossip to --advertise-host, so they must reach these ports at " + gossiped
	}
	if file := s.authorityFile(secure, host, gossiped); file != "" {
		return "kurrentdb://" + strings.Join(nodes, ",") + "?tlsCAFile=" + file, ""
	}
	if file := s.authorityFile(secure, "localhost"); file != "" && len(nodes) == 1 && host == "127.0.0.1" {
		return "kurrentdb://localhost:" + port + "?tlsCAFile=" + file, ""
	}
	if s.dialect.TLS {
		return "", "they need a host name from --tls-cert in their connection string, and a tlsCAFile unless they trust its issuer"
	}
	return "kurrentdb://" + strings.Join(nodes, ",") + "?tls=false", ""
}

// plainPath matches the paths that need no escaping in a connection string. Official clients differ in what they unescape.
var plainPath = regexp.MustCompile(`^[\w./:~-]+$`)

// authorityFile returns the path of --tls-cert if each official client accepts it as tlsCAFile for these hosts, or "".
// The certificate must be self-signed. It must not be a CA certificate, which the Node client refuses from a server.
// The file must be plain PEM, because these clients do not read UTF-16, for example.
func (s *serve) authorityFile(secure *tls.Config, hosts ...string) string {
	if secure == nil || s.Generate || !pemfile.IsPlain(s.TLSCert) {
		return ""
	}
	pair, err := secure.GetCertificate(nil)
	if err != nil || pair.Leaf == nil || pair.Leaf.IsCA {
		return ""
	}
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
