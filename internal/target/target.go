package target

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/transport"
)

// The default ports of a target.
const (
	DefaultPort       = 1113 // for clients: tcp:// and tls://
	DefaultGossipPort = 2113 // for HTTP: discover://, gossip:// and kurrentdb://
)

// Target is a parsed target. The root package documents the fields.
type Target struct {
	Scheme         string
	Addr           string
	TLS            bool
	User, Password string
	Settings       map[string]string
}

// Parse parses a target: a URL, or a connection string of the official gRPC clients or of the .NET client for TCP. Its
// errors never contain the password.
func Parse(s string) (Target, error) {
	s = officialToURL(trim(s))
	t, err := parse(s)
	if err != nil {
		return Target{}, hide(s, err)
	}
	return t, nil
}

func parse(s string) (Target, error) {
	if isConnectionString(s) {
		return parseConnectionString(s)
	}
	if !strings.Contains(s, "://") {
		example, err := hostPort(s, DefaultPort)
		if err != nil {
			example = net.JoinHostPort("host", strconv.Itoa(DefaultPort))
		}
		if strings.HasSuffix(example, ":"+strconv.Itoa(DefaultHTTPPort)) { // this port has gRPC, and no TCP protocol
			return Target{}, transport.Argument("the target has no scheme; want kurrentdb://%s", example)
		}
		return Target{}, transport.Argument("the target has no scheme; want tcp://%s", example)
	}
	u, err := url.Parse(withFirstSeed(s))
	if err != nil {
		cause := err
		if wrapped := new(url.Error); errors.As(err, &wrapped) {
			cause = wrapped.Err // err contains the whole target, and so the password
		}
		return Target{}, transport.Argument("the target is not a valid URL: %w; want %s", cause, exampleFor(s))
	}
	scheme, unknown := schemeNamed(u.Scheme)
	seeds := u.Host
	if scheme.several {
		seeds = seedsOf(s)
	}
	shown := (&url.URL{Scheme: u.Scheme, User: hidePassword(u.User), Host: seeds, Path: u.Path}).Redacted()
	if u.Host == "" { // url.URL writes tcp: and not tcp://
		shown = u.Scheme + "://"
	}
	switch {
	case u.Scheme == "http" || u.Scheme == "https":
		return Target{}, transport.Argument("target %s: want tcp://%s for the TCP protocol, or kurrentdb://%s?tls=%t for gRPC",
			shown, net.JoinHostPort(u.Hostname(), strconv.Itoa(DefaultPort)), u.Host, u.Scheme == "https")
	case u.Scheme == "":
		return Target{}, transport.Argument("target %s: want tcp://host:%d", shown, DefaultPort)
	case unknown != nil:
		return Target{}, transport.Argument("target %s: %w", shown, unknown)
	case strings.Trim(u.Path, "/") != "" || u.Fragment != "":
		return Target{}, transport.Argument("target %s: a path is not allowed", shown)
	}
	hosts := []string{u.Host}
	if scheme.several {
		hosts = strings.Split(seeds, ",")
		for i, h := range hosts {
			one, err := url.Parse("gossip://" + strings.TrimSpace(h))
			if err != nil {
				return Target{}, transport.Argument("target %s: %q is not a valid host:port", shown, h)
			}
			hosts[i] = one.Host
		}
	}
	var t Target
	if err := t.setHosts(scheme, hosts); err != nil {
		return Target{}, transport.Argument("target %s: %w", shown, err)
	}
	if u.User != nil {
		t.User = u.User.Username()
		t.Password, _ = u.User.Password()
	}
	if err := t.parseQuery(u.RawQuery); err != nil {
		return Target{}, transport.Argument("target %s: %w", shown, err)
	}
	return t, nil
}

// Validate checks a target that a program has made or changed. It returns the target as Parse would, with its default
// ports.
func (t Target) Validate() (Target, error) {
	scheme, err := schemeNamed(t.Scheme)
	if err != nil {
		return Target{}, transport.Argument("target: %w", err)
	}
	hosts := []string{t.Addr}
	if scheme.several {
		hosts = strings.Split(t.Addr, ",")
	}
	valid := Target{TLS: t.TLS, User: t.User, Password: t.Password}
	if err := valid.setHosts(scheme, hosts); err != nil {
		return Target{}, transport.Argument("target: %w", err)
	}
	var settings []setting
	for _, name := range slices.Sorted(maps.Keys(t.Settings)) {
		settings = append(settings, setting{name, t.Settings[name]})
	}
	if err := valid.setAll(settings); err != nil {
		return Target{}, transport.Argument("target: %w", err)
	}
	if err := valid.check(); err != nil {
		return Target{}, transport.Argument("target: %w", err)
	}
	return valid, nil
}

// hidePassword returns u with a replacement for the password.
func hidePassword(u *url.Userinfo) *url.Userinfo {
	if u == nil {
		return nil
	}
	return url.UserPassword(u.Username(), "xxxxx")
}

// withFirstSeed returns a URL without all seeds but the first one, because net/url does not accept a list of hosts with
// ports. It changes gossip://a:1,b:2 to gossip://a:1.
func withFirstSeed(s string) string {
	start, end := hostRange(s)
	name, _, _ := strings.Cut(s, "://")
	if scheme, _ := schemeNamed(name); !scheme.several { // an unknown scheme has one host
		return s
	}
	first, _, _ := strings.Cut(s[start:end], ",")
	return s[:start] + strings.TrimSpace(first) + s[end:]
}

// seedsOf returns the list of hosts of a URL.
func seedsOf(s string) string {
	start, end := hostRange(s)
	if start < 0 {
		return ""
	}
	return s[start:end]
}

// hostRange returns where the hosts begin and end in a URL, or -1.
func hostRange(s string) (start, end int) {
	i := strings.Index(s, "://")
	if i < 0 {
		return -1, -1
	}
	start = i + 3
	end = start + endOfHosts(s[start:])
	if n := strings.LastIndexByte(s[start:end], '@'); n >= 0 {
		start += n + 1
	}
	return start, end
}

// endOfHosts returns where the path, the query or the fragment begins, or else the length of s.
func endOfHosts(s string) int {
	if n := strings.IndexAny(s, "/?#"); n >= 0 {
		return n
	}
	return len(s)
}

func (t *Target) add(addr string) {
	if t.Addr != "" {
		t.Addr += ","
	}
	t.Addr += addr
}

// hostPort checks host[:port] and returns it with a port.
func hostPort(s string, port int) (string, error) {
	host, p := strings.TrimSpace(s), ""
	if inside, rest, found := strings.Cut(strings.TrimPrefix(host, "["), "]"); strings.HasPrefix(host, "[") {
		if !found || !isAddress(inside) || rest != "" && rest[0] != ':' {
			return "", fmt.Errorf("%q is not a valid host: want host:port, or [address]:port for an IPv6 address", s)
		}
		host, p = inside, strings.TrimPrefix(rest, ":")
	} else if i := strings.LastIndexByte(host, ':'); i >= 0 {
		host, p = host[:i], host[i+1:]
		if strings.Contains(host, ":") {
			return "", fmt.Errorf("%q is not a valid host: want host:port, or [address]:port for an IPv6 address", s)
		}
	}
	if p == "" {
		p = strconv.Itoa(port)
	}
	n, err := strconv.Atoi(p)
	switch {
	case err != nil || n < 1 || n > 65535:
		return "", fmt.Errorf("port must be 1 to 65535, got %q", p)
	case host == "":
		return "", errors.New("the host is missing")
	case !isAddress(host) && (!utf8.ValidString(host) || strings.ContainsFunc(host, isInvalidInHost)):
		return "", fmt.Errorf("%q is not a valid host", host)
	}
	return net.JoinHostPort(host, strconv.Itoa(n)), nil
}

// isInvalidInHost reports whether a character cannot be in the name of a host, or has another meaning in a URL.
func isInvalidInHost(r rune) bool {
	return unicode.IsSpace(r) || !unicode.IsPrint(r) || strings.ContainsRune("/?#@,%[]<>\"\\^`{|}:", r)
}

func isAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// String returns the target without its password, in a form that Parse accepts.
func (t Target) String() string {
	u := url.URL{Scheme: t.Scheme, Host: t.Addr}
	var query []string
	switch {
	case t.TLS && t.Scheme == "tcp":
		u.Scheme = "tls"
	case t.TLS == t.isGRPC(): // the default
	default:
		query = append(query, "tls="+strconv.FormatBool(t.TLS))
	}
	if t.User != "" {
		u.User = url.UserPassword(t.User, "xxxxx")
	}
	for name, value := range t.Settings {
		query = append(query, url.QueryEscape(name)+"="+url.QueryEscape(value))
	}
	slices.Sort(query)
	u.RawQuery = strings.Join(query, "&")
	return u.String()
}
