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
	DefaultGossipPort = 2113 // for HTTP: discover:// and gossip://
)

// Target is a parsed target. The root package documents the fields.
type Target struct {
	Scheme         string
	Addr           string
	TLS            bool
	User, Password string
	Settings       map[string]string
}

// Parse parses a target: a URL, or a connection string of the .NET client. Its errors never contain the password.
func Parse(s string) (Target, error) {
	s = trim(s)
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
		return Target{}, transport.Argument("the target has no scheme; want tcp://%s", example)
	}
	u, err := url.Parse(withFirstSeed(s))
	if err != nil {
		cause := err
		if wrapped := new(url.Error); errors.As(err, &wrapped) {
			cause = wrapped.Err // err contains the whole target, and so the password
		}
		return Target{}, transport.Argument("the target is not a valid URL: %w; want tcp://user:password@host:%d", cause, DefaultPort)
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
		return Target{}, transport.Argument("target %s: this client speaks the TCP protocol, want tcp://%s:%d", shown, u.Hostname(), DefaultPort)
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
	for _, name := range slices.Sorted(maps.Keys(t.Settings)) {
		if err := valid.setNamed(name, t.Settings[name]); err != nil {
			return Target{}, transport.Argument("target: %w", err)
		}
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
	return s[:start] + first + s[end:]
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
	start, end = i+3, len(s)
	if n := strings.IndexAny(s[start:], "/?#"); n >= 0 {
		end = start + n
	}
	if n := strings.LastIndexByte(s[start:end], '@'); n >= 0 {
		start += n + 1
	}
	return start, end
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

// parseQuery reads the settings of a URL.
func (t *Target) parseQuery(raw string) error {
	for pair := range strings.SplitSeq(raw, "&") {
		if pair == "" {
			continue
		}
		name, value, _ := strings.Cut(pair, "=")
		name, err := url.QueryUnescape(name)
		if err == nil {
			value, err = url.QueryUnescape(value)
		}
		if err != nil {
			return errors.New("invalid escape sequence in the query")
		}
		if err := t.setNamed(name, value); err != nil {
			return err
		}
	}
	if _, given := t.Settings["tls"]; !given && t.isGRPC() {
		t.TLS = true
	}
	return t.check()
}

func (t *Target) setNamed(name, value string) error {
	k := keyNamed(name)
	if k == nil {
		return fmt.Errorf("unknown key %q, did you mean %q? (docs/settings.md lists all keys)", name, nearest(name, keyNames()))
	}
	return t.set(k, value)
}

// set adds a setting, after it has checked the value. A second value for the same key is an error.
func (t *Target) set(k *key, value string) error {
	if _, twice := t.Settings[k.name]; twice {
		return fmt.Errorf("key %s is given twice", k.name)
	}
	var scratch Options
	if err := k.set(&scratch, value); err != nil {
		return fmt.Errorf("key %s=%s: %w", k.name, value, err)
	}
	if t.Settings == nil {
		t.Settings = make(map[string]string)
	}
	t.Settings[k.name] = value
	return nil
}

// check rejects settings that contradict each other or have no effect.
func (t *Target) check() error {
	var o Options
	t.Apply(&o)
	if value, given := t.Settings["tls"]; given {
		if t.TLS && !o.TargetTLS.On {
			return fmt.Errorf("tls=%s contradicts tls://", value)
		}
		t.TLS = o.TargetTLS.On
		delete(t.Settings, "tls") // String adds tls:// or the key
	}
	for _, name := range []string{"tlsCA", "tlsServerName", "tlsInsecureSkipVerify"} {
		if _, given := t.Settings[name]; given && !t.TLS && o.GossipScheme != "https" {
			return fmt.Errorf("key %s has no effect without TLS: add tls=true", name)
		}
	}
	for _, name := range []string{"gossip", "gossipTimeout"} {
		if _, given := t.Settings[name]; given && t.Scheme == "tcp" {
			return fmt.Errorf("key %s applies only to discover:// and gossip:// targets", name)
		}
	}
	return nil
}

// Apply writes the settings of the target to the options. It ignores errors, because the values of a parsed or
// validated target are valid.
func (t *Target) Apply(o *Options) {
	o.GRPC, o.TargetTLS.On = t.isGRPC(), t.TLS
	if t.User != "" || t.Password != "" {
		o.User, o.Password = t.User, t.Password
	}
	for i := range keys {
		if value, given := t.Settings[keys[i].name]; given {
			_ = keys[i].set(o, value)
		}
	}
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
