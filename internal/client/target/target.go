package target

import (
	"errors"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// The default ports of a target.
const (
	DefaultPort       = 1113 // for clients: tcp:// and tls://
	DefaultGossipPort = 2113 // for HTTP: discover://, gossip:// and kurrentdb://
)

// Target is a parsed connection string. The root package documents the fields.
type Target struct {
	Scheme         string
	Addr           string
	TLS            bool
	User, Password string
	Settings       map[string]string
}

// Parse parses a connection string: a URL, or the format of the official gRPC clients or of the .NET TCP client. Its
// errors never contain the password. Because a typo can move the password anywhere, they quote only parts that are
// clearly something else.
func Parse(s string) (Target, error) {
	s = officialToURL(trim(s))
	t, err := parse(s)
	if err != nil {
		return Target{}, withEscapingAdvice(s, err)
	}
	return t, nil
}

func parse(s string) (Target, error) {
	if isDotNetFormat(s) {
		return parseDotNetFormat(s)
	}
	if !strings.Contains(s, "://") {
		example := exampleHost(s, DefaultPort)
		// If the user gave the default gRPC port, suggest the gRPC scheme rather than tcp://.
		if strings.HasSuffix(example, ":"+strconv.Itoa(DefaultHTTPPort)) {
			return Target{}, transport.Argument("the connection string has no scheme; want kurrentdb://%s", example)
		}
		return Target{}, transport.Argument("the connection string has no scheme; want tcp://%s", example)
	}

	u, err := url.Parse(withFirstSeed(s))
	if err != nil {
		return Target{}, transport.Argument("the connection string is not a valid URL: %w; want %s",
			urlProblem(err), exampleFor(s))
	}
	scheme, unknown := schemeNamed(u.Scheme)
	switch {
	case u.Scheme == "http" || u.Scheme == "https":
		example := exampleHost(u.Host, DefaultHTTPPort)
		host, _, _ := net.SplitHostPort(example)
		return Target{}, transport.Argument(
			"connection string: %s:// is not supported; want tcp://%s for the TCP protocol, or kurrentdb://%s?tls=%t for gRPC",
			u.Scheme, net.JoinHostPort(host, strconv.Itoa(DefaultPort)), example, u.Scheme == "https")
	case u.Scheme == "":
		return Target{}, transport.Argument("the connection string has no scheme; want tcp://host:%d", DefaultPort)
	case unknown != nil:
		return Target{}, transport.Argument("connection string: %w", unknown)
	case strings.Trim(u.Path, "/") != "" || u.Fragment != "":
		return Target{}, transport.Argument("connection string: a path is not allowed; want %s", exampleFor(s))
	}

	hosts := []string{u.Host}
	if scheme.allowsManyHosts {
		start, end := hostRange(s)
		hosts = strings.Split(s[start:end], ",")
		for i, h := range hosts {
			one, err := url.Parse("gossip://" + strings.TrimSpace(h))
			if err != nil {
				return Target{}, transport.Argument("connection string: address %d is not a valid host:port: %w; want %s",
					i+1, urlProblem(err), exampleFor(s))
			}
			hosts[i] = one.Host
		}
	}

	var t Target
	if err := t.setHosts(scheme, hosts); err != nil {
		return Target{}, transport.Argument("connection string: %w; want %s", err, exampleFor(s))
	}
	if u.User != nil {
		t.User = u.User.Username()
		t.Password, _ = u.User.Password()
	}
	if err := t.parseQuery(u.RawQuery); err != nil {
		return Target{}, transport.Argument("connection string: %w", err)
	}
	return t, nil
}

// Validate checks a target that a program has built or modified. It returns the target as Parse would, with default
// ports filled in.
func (t Target) Validate() (Target, error) {
	scheme, err := schemeNamed(t.Scheme)
	if err != nil {
		return Target{}, transport.Argument("connection string: %w", err)
	}

	hosts := []string{t.Addr}
	if scheme.allowsManyHosts {
		hosts = strings.Split(t.Addr, ",")
	}
	valid := Target{TLS: t.TLS, User: t.User, Password: t.Password}
	if err := valid.setHosts(scheme, hosts); err != nil {
		return Target{}, transport.Argument("connection string: %w", err)
	}

	var settings []setting
	for _, name := range slices.Sorted(maps.Keys(t.Settings)) {
		settings = append(settings, setting{name, t.Settings[name]})
	}
	if err := valid.setAll(settings); err != nil {
		return Target{}, transport.Argument("connection string: %w", err)
	}

	if err := valid.check(); err != nil {
		return Target{}, transport.Argument("connection string: %w", err)
	}
	return valid, nil
}

// withFirstSeed returns the URL s with only the first of its hosts, because net/url does not accept a list of hosts
// with ports. It changes gossip://a:1,b:2 to gossip://a:1.
func withFirstSeed(s string) string {
	start, end := hostRange(s)
	name, _, _ := strings.Cut(s, "://")
	if scheme, _ := schemeNamed(name); !scheme.allowsManyHosts { // this includes unknown schemes
		return s
	}
	first, _, _ := strings.Cut(s[start:end], ",")
	return s[:start] + strings.TrimSpace(first) + s[end:]
}

// hostRange returns the start and end offsets of the list of hosts in the URL s, which must contain "://".
func hostRange(s string) (start, end int) {
	start = strings.Index(s, "://") + len("://")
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

// hostPort validates host[:port] and returns it as host:port. It uses the given port if s has none.
func hostPort(s string, port int) (string, error) {
	host, p := strings.TrimSpace(s), ""
	if inside, rest, found := strings.Cut(strings.TrimPrefix(host, "["), "]"); strings.HasPrefix(host, "[") {
		hasInvalidSuffix := rest != "" && rest[0] != ':'
		if !found || !isIPAddress(inside) || hasInvalidSuffix {
			return "", errHost
		}
		host, p = inside, strings.TrimPrefix(rest, ":")
	} else if i := strings.LastIndexByte(host, ':'); i >= 0 {
		host, p = host[:i], host[i+1:]
		if strings.Contains(host, ":") {
			return "", errHost
		}
	}

	if p == "" {
		p = strconv.Itoa(port)
	}
	n, err := strconv.Atoi(p)
	isValidName := utf8.ValidString(host) && !strings.ContainsFunc(host, isInvalidInHost)
	switch {
	case p == "0":
		return "", errors.New(`port must be 1 to 65535, got "0"`)
	case err != nil || n < 1 || n > 65535:
		return "", errPort
	case host == "":
		return "", errors.New("the host is missing: put it after the credentials, as in user:password@host:port")
	case !isIPAddress(host) && !isValidName:
		return "", errHost
	}
	return net.JoinHostPort(host, strconv.Itoa(n)), nil
}

// isInvalidInHost reports whether a character cannot be in the name of a host, or has another meaning in a URL.
func isInvalidInHost(r rune) bool {
	return unicode.IsSpace(r) || !unicode.IsPrint(r) || strings.ContainsRune("/?#@,%[]<>\"\\^`{|}:!$&'()*+;=", r)
}

func isIPAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// String returns the target without its password, in a form that Parse accepts.
func (t Target) String() string {
	u := url.URL{Scheme: t.Scheme, Host: t.Addr}
	for addr := range strings.SplitSeq(t.Addr, ",") {
		// Mask an invalid address: a program may have put a whole connection string, with its password, into Addr.
		if _, err := hostPort(addr, DefaultPort); err != nil && t.Addr != "" {
			u.Host = "xxxxx"
		}
	}
	u.Scheme = secure.HidePassword(u.Scheme)

	var query []string
	switch {
	case t.TLS && t.Scheme == "tcp":
		u.Scheme = "tls"
	case t.TLS == t.isGRPC(): // no tls= parameter needed: TLS is on by default for gRPC, and off otherwise
	default:
		query = append(query, "tls="+strconv.FormatBool(t.TLS))
	}

	if t.User != "" {
		u.User = url.UserPassword(t.User, "xxxxx")
	}
	for name, value := range t.Settings {
		if keyNamed(name) == nil && officialKeyNamed(name) == nil { // mask the value: it may be a password
			value = "xxxxx"
		}
		query = append(query, url.QueryEscape(name)+"="+url.QueryEscape(value))
	}
	slices.Sort(query)
	u.RawQuery = strings.Join(query, "&")
	return u.String()
}
