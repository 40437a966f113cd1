package target

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/goeventstore/eventstore/internal/client/transport"
)

// isDotNetFormat reports whether s has the key=value format of the .NET client, and is not a URL. That format
// begins with a key, which has only letters and spaces.
func isDotNetFormat(s string) bool {
	name, _, found := strings.Cut(s, "=")
	return found && strings.TrimSpace(name) != "" && strings.IndexFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsSpace(r)
	}) < 0
}

// netKey describes an option in the .NET client's connection string format. Most options map to one of ours. The rest
// either supply the address or credentials, or are accepted and ignored.
type netKey struct {
	name  string
	key   string                         // our name for the same option
	value func(v string) (string, error) // converts the value to our format; an empty result selects our default
	check func(v string) error           // for an option that we accept but ignore: rejects invalid values
	note  string                         // why we ignore the option; see also docs/appendix/client-mappings.md
}

var netKeys = []netKey{
	{name: "ConnectTo"},
	{name: "ClusterDns"},
	{name: "GossipSeeds"},
	{name: "ExternalGossipPort"},
	{name: "GossipPort"},
	{name: "DefaultUserCredentials"},
	{name: "MaxConcurrentItems", key: "maxInFlight", value: asIs},
	{name: "MaxRetries", key: "maxAttempts", value: attempts},
	{name: "RequireMaster", key: "requireLeader", value: lower},
	{name: "RequireLeader", key: "requireLeader", value: lower},
	{name: "ReconnectionDelay", key: "reconnectDelay", value: milliseconds},
	{name: "OperationTimeout", key: "timeout", value: milliseconds},
	{name: "HeartbeatInterval", key: "heartbeatInterval", value: milliseconds},
	{name: "HeartbeatTimeout", key: "heartbeatTimeout", value: milliseconds},
	{name: "UseSslConnection", key: "tls", value: lower},
	{name: "TargetHost", key: "tlsServerName", value: asIs},
	{name: "ValidateServer", key: "tlsInsecureSkipVerify", value: not},
	{name: "SkipCertificateValidation", key: "tlsInsecureSkipVerify", value: lower},
	{name: "GossipTimeout", key: "gossipTimeout", value: milliseconds},
	{name: "NodePreference", key: "preference", value: preference},
	{name: "MaxQueueSize", check: isNumber, note: "any number of calls can wait"},
	{name: "MaxReconnections", check: isNumber, note: "the client never stops trying to connect"},
	{name: "MaxDiscoverAttempts", check: isNumber, note: "the client never stops trying to connect"},
	{name: "ClientConnectionTimeout", check: isNumber, note: "OperationTimeout also applies to connecting"},
	{name: "OperationTimeoutCheckPeriod", check: isNumber, note: "timeouts are exact"},
	{name: "VerboseLogging", check: isBool, note: "the level of the logger decides"},
	{name: "CompatibilityMode", check: isMode, note: "the client understands every version"},
	{name: "QueueTimeout", check: isOff, note: "only 0: use the context of a call"},
	{name: "FailOnNoServerResponse", check: isFalse, note: "only false: use maxAttempts or the context of a call"},
}

func asIs(v string) (string, error)  { return v, nil }
func lower(v string) (string, error) { return strings.ToLower(v), nil }

func not(v string) (string, error) {
	b, err := parseBool(v)
	return strconv.FormatBool(!b), err
}

func milliseconds(v string) (string, error) {
	n, err := strconv.Atoi(v)
	if err != nil || n < 1 || n > int(24*time.Hour/time.Millisecond) {
		return "", errors.New("want milliseconds from 1 to 86400000 (one day)")
	}
	return (time.Duration(n) * time.Millisecond).String(), nil
}

// attempts converts a retry limit to an attempt limit by adding 1. "Unlimited" is -1 for retries and 0 for attempts.
func attempts(v string) (string, error) {
	n, err := strconv.Atoi(v)
	if err != nil || n < -1 || n == int(^uint(0)>>1) {
		return "", errors.New("want a number of at least -1")
	}
	return strconv.Itoa(n + 1), nil
}

func preference(v string) (string, error) {
	p, err := parsePreference(v)
	return p.String(), err
}

func isNumber(v string) error {
	if _, err := strconv.Atoi(v); err != nil {
		return errors.New("want a number")
	}
	return nil
}

func isBool(v string) error {
	_, err := parseBool(v)
	return err
}

func isMode(v string) error {
	switch strings.ToLower(v) {
	case "disabled", "auto", "5", "20":
		return nil
	}
	return errors.New("want disabled, auto, 5 or 20")
}

func isOff(v string) error {
	if v != "0" {
		return errors.New("only 0 is supported: give each call a context with a deadline")
	}
	return nil
}

func isFalse(v string) error {
	if b, err := parseBool(v); err != nil || b {
		return errors.New("only false is supported: limit the attempts with MaxRetries, " +
			"or give each call a context with a deadline")
	}
	return nil
}

// parseDotNetFormat parses key=value;key=value. Keys may have spaces and letters of any case.
func parseDotNetFormat(s string) (Target, error) {
	given := make(map[string]string)
	t := Target{}
	for part := range strings.SplitSeq(s, ";") {
		if strings.TrimSpace(part) == "" {
			continue
		}

		name, value, found := strings.Cut(part, "=")
		name, value = strings.TrimSpace(name), strings.TrimSpace(value)
		if !found {
			// This may be the rest of a password that contains a semicolon, so the error must not contain it.
			return Target{}, transport.Argument(
				"connection string: expected key=value after ';'; in a password, write %%3B for a semicolon")
		}

		k := netKeyNamed(name)
		if k == nil && !isDotNetFormat(name+"=") { // do not quote the name: it may be part of a password
			return Target{}, transport.Argument("connection string: invalid key; keys may contain only letters and spaces")
		}
		if k == nil {
			return Target{}, transport.Argument("connection string: %w", unknownKey(name, netKeyNames()))
		}

		if _, twice := given[k.name]; twice {
			return Target{}, transport.Argument("connection string: key %s is given twice", k.name)
		}
		given[k.name] = value
		if err := k.translate(&t, value); err != nil {
			return Target{}, transport.Argument("connection string: key %s: %w", k.name, err)
		}
	}

	if err := t.setAddress(given); err != nil {
		return Target{}, transport.Argument("connection string: %w", err)
	}

	// Without TLS, drop the TLS-only keys instead of rejecting them, because the .NET client allows them.
	if t.Settings["tls"] != "true" && t.Settings["gossip"] != "https" {
		delete(t.Settings, "tlsServerName")
		delete(t.Settings, "tlsInsecureSkipVerify")
	}
	if t.isNode() { // the .NET client tolerates this cluster-only option on a single node, so drop it rather than fail
		delete(t.Settings, "gossipTimeout")
	}

	if err := t.check(); err != nil {
		return Target{}, transport.Argument("connection string: %w", err)
	}
	return t, nil
}

// translate validates the value of a .NET key, and adds the equivalent setting to t if there is one.
func (k *netKey) translate(t *Target, value string) error {
	switch {
	case k.check != nil:
		return k.check(value)
	case k.value == nil: // an address or credentials key, which setAddress handles
		return nil
	}

	v, err := k.value(value)
	if err != nil {
		return err
	}
	return t.set(keyNamed(k.key), v)
}

// setAddress sets the scheme, the addresses and the credentials of t from the keys of a .NET connection string.
func (t *Target) setAddress(given map[string]string) error {
	if user, found := given["DefaultUserCredentials"]; found {
		var hasColon bool
		t.User, t.Password, hasColon = strings.Cut(user, ":")
		if !hasColon || t.User == "" {
			return errors.New("DefaultUserCredentials must be user:password")
		}
	}

	port, err := gossipPort(given)
	if err != nil {
		return err
	}

	connect, hasURL := given["ConnectTo"]
	name, hasDNS := given["ClusterDns"]
	seeds, hasSeeds := given["GossipSeeds"]
	switch {
	case hasURL && !hasSeeds && !hasDNS:
		return t.connectTo(connect, port)
	case hasDNS && !hasSeeds && !hasURL:
		t.Scheme = "discover"
		return t.addHost(name, port)
	case hasSeeds && !hasURL && !hasDNS:
		return t.setSeeds(seeds)
	}
	return errors.New("exactly one of ConnectTo, ClusterDns and GossipSeeds is required")
}

func gossipPort(given map[string]string) (int, error) {
	for _, name := range []string{"GossipPort", "ExternalGossipPort"} {
		if v, found := given[name]; found {
			n, err := strconv.Atoi(v)
			if err != nil || n < 1 || n > 65535 {
				return 0, fmt.Errorf("%s must be 1 to 65535", name)
			}
			return n, nil
		}
	}
	return DefaultGossipPort, nil
}

// connectTo parses v, the URL in a .NET-style "ConnectTo=" option, into t's scheme, address and any credentials.
func (t *Target) connectTo(v string, gossipPort int) error {
	u, err := url.Parse(v)
	if err != nil { // do not wrap err, whose text may contain the password
		return errors.New("ConnectTo is not a valid URL; want tcp://user:password@host:port or discover://user:password@name:port")
	}

	port := DefaultPort
	switch u.Scheme {
	case "tcp":
	case "discover":
		port = gossipPort
	default:
		return errors.New("ConnectTo must begin with tcp:// or discover://")
	}
	if strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.Fragment != "" {
		return errors.New("ConnectTo must end after the port")
	}

	if u.User != nil { // credentials in the URL override DefaultUserCredentials
		t.User = u.User.Username()
		t.Password, _ = u.User.Password()
	}
	t.Scheme = u.Scheme
	return t.addHost(u.Host, port)
}

// addHost validates host[:port] and appends it to the addresses of t. It uses the given port if v has none.
func (t *Target) addHost(v string, port int) error {
	addr, err := hostPort(v, port)
	if t.Addr != "" {
		t.Addr += ","
	}
	t.Addr += addr
	return err
}

// setSeeds sets the gossip seeds of t from a list such as host:port,host:port. Either all seeds begin with http://, all
// with https://, or none has a scheme.
func (t *Target) setSeeds(v string) error {
	scheme := ""
	for i, seed := range strings.Split(v, ",") {
		seedScheme, host, found := strings.Cut(strings.TrimSpace(seed), "://")
		if !found {
			seedScheme, host = "", seedScheme
		}
		isMixed := i > 0 && seedScheme != scheme
		isUnknown := seedScheme != "" && seedScheme != "http" && seedScheme != "https"
		if isMixed || isUnknown {
			return errors.New("GossipSeeds must all begin with http://, all with https://, or all without a scheme")
		}

		scheme = seedScheme
		if err := t.addHost(strings.TrimSuffix(host, "/"), DefaultGossipPort); err != nil {
			return err
		}
	}

	t.Scheme = "gossip"
	if scheme != "" {
		return t.set(keyNamed("gossip"), scheme)
	}
	return nil
}

// removeSpaces removes the spaces from a key.
func removeSpaces(name string) string { return strings.Join(strings.Fields(name), "") }

func netKeyNamed(name string) *netKey {
	for i := range netKeys {
		if strings.EqualFold(netKeys[i].name, removeSpaces(name)) {
			return &netKeys[i]
		}
	}
	return nil
}

func netKeyNames() []string {
	names := make([]string, len(netKeys))
	for i := range netKeys {
		names[i] = netKeys[i].name
	}
	return names
}
