package eventstoretest

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// External runs the test against the server with this connection string, such as one in a container. An empty string
// means the embedded server, so the same test serves a laptop and CI:
//
//	srv := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.External(os.Getenv("TEST_EVENTSTORE_URL")))
//
// The connection string names a single node and starts with kurrentdb://, esdb://, tcp:// or tls://. It overrides
// GOEVENTSTORE_TEST_TCP, also if it is empty. [Run] waits up to a minute for a server that is starting. Faults work as
// with the embedded server, and affect only the clients of this test. Of a cluster, name the leader: a follower
// redirects the clients to an address without the proxy, where no fault reaches them.
//
// [Dev], [Projections] and [NoAuth] configure only the embedded server, so start yours with the same settings.
// [Clock], [ForceEmbedded], [IDs], [InMemory], [WithServer] and [Cluster] need the embedded server, and fail the test.
// So does [TLS] if the connection string has gRPC without TLS.
//
// With gRPC, [Server.Admin] uses the same address. With TCP, it needs the variable GOEVENTSTORE_TEST_HTTP.
//
// The server keeps the events of all tests. docs/how-to/test-in-docker.md shows how to keep tests apart.
func External(connectionString string) Option {
	connectionString = strings.TrimSpace(connectionString)
	return option(func(c *config) { c.external = &connectionString })
}

// external describes a server that this package has not started, such as one in a container.
type external struct {
	source string   // the option or environment variable that specified the server; used in errors
	shown  string   // the connection string without its password
	direct *url.URL // the full connection string, which bypasses the proxy
	http   string   // the server's HTTP address, or empty if it is unknown
	to     upstream
}

func (e *external) String() string { return e.source + "=" + e.shown }

// chooseServer decides from the options and the environment which server a test uses. It returns nil for the embedded
// server.
func (cfg *config) chooseServer(tb testing.TB) (*external, error) {
	tb.Helper()
	named := strings.TrimSpace(testenv.TCP.Get())
	if cfg.external != nil {
		if named != *cfg.external {
			logIgnored(tb, "External")
		}
		return cfg.serverOfOption()
	}

	if cfg.dev {
		logIgnored(tb, "Dev")
		return nil, nil
	}
	if len(cfg.embeddedOnly) > 0 {
		logIgnored(tb, cfg.embeddedOnly[0])
		return nil, nil
	}
	if named == "" {
		return nil, nil
	}

	e, err := parseExternal(string(testenv.TCP), named)
	if err != nil {
		return nil, err
	}
	e.http = cmp.Or(httpOfEnvironment(), e.http)
	return e, nil
}

// logIgnored logs why the test does not use the server in GOEVENTSTORE_TEST_TCP, if that variable is set.
func logIgnored(tb testing.TB, reason string) {
	tb.Helper()
	if testenv.TCP.Get() != "" {
		tb.Logf("eventstoretest: this test ignores %s, because it uses %s", testenv.TCP, reason)
	}
}

// serverOfOption returns the server named by the External option, or nil if its connection string is empty.
func (cfg *config) serverOfOption() (*external, error) {
	if *cfg.external == "" {
		return nil, nil
	}
	e, err := parseExternal("External", *cfg.external)
	if err != nil {
		return nil, err
	}

	if len(cfg.embeddedOnly) > 0 {
		return nil, fmt.Errorf("%s: only the embedded server can obey %s; remove that, or External",
			e, strings.Join(cfg.embeddedOnly, " and "))
	}
	if cfg.useTLS && strings.HasPrefix(e.http, "http://") {
		return nil, fmt.Errorf("%s: the option TLS cannot add TLS to gRPC; remove it, or name a server with TLS", e)
	}

	// Fall back on the HTTP address in the environment, but only if the environment is about this same server.
	named := strings.TrimSpace(testenv.TCP.Get())
	isOfThisServer := named == "" || named == *cfg.external
	if e.http == "" && isOfThisServer {
		e.http = httpOfEnvironment()
	}
	return e, nil
}

func httpOfEnvironment() string {
	return strings.TrimSuffix(strings.TrimSpace(testenv.HTTP.Get()), "/")
}

// parseExternal checks a connection string and loads its certificates. Its errors contain no password.
func parseExternal(source, text string) (*external, error) {
	parsed, err := target.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", source, err)
	}

	e := &external{source: source, shown: parsed.String(), to: upstream{addr: parsed.Addr}}
	switch parsed.Scheme {
	case grpcScheme: // the proxy forwards gRPC without decrypting it, so it needs no TLS settings
		e.direct = externalOverGRPC(&parsed)
		e.http = httpOfGRPC(e.direct)
	case "tcp":
		err = e.setTCP(&parsed)
	default:
		err = errors.New("want the connection string of a single node, starting with tcp://, tls:// or kurrentdb://")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", e, err)
	}
	return e, nil
}

// setTCP sets how clients and the proxy connect to a server over TCP.
func (e *external) setTCP(parsed *target.Target) (err error) {
	e.direct, err = url.Parse(parsed.String())
	if err != nil {
		return err
	}
	if parsed.User != "" {
		e.direct.User = url.UserPassword(parsed.User, parsed.Password)
	}

	settings := tlsOf(parsed)
	if !settings.On {
		return nil
	}

	host, _, _ := net.SplitHostPort(parsed.Addr)
	settings.ServerName = cmp.Or(settings.ServerName, host)
	e.to.tls, err = settings.Config()
	return err
}

// tlsOf returns the TLS settings of a connection string.
func tlsOf(parsed *target.Target) target.TLS {
	var settings target.Options
	parsed.Apply(&settings)
	return settings.TargetTLS
}
