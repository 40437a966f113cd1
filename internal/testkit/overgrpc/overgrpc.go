// Package overgrpc makes tests that were written for TCP run over gRPC. The variable GOEVENTSTORE_TEST_GRPC does that for
// embedded servers, and a target kurrentdb:// in GOEVENTSTORE_TEST_TCP for a real one. See docs/maintainers/testing.md,
// "Over gRPC".
package overgrpc

import (
	"fmt"
	"testing"

	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// Embedded reports whether clients reach embedded servers over gRPC.
func Embedded() bool { return testenv.GRPC.Get() != "" }

// Real reports whether the environment names a real server that clients reach over gRPC.
func Real() bool {
	parsed, err := target.Parse(testenv.TCP.Get())
	return err == nil && parsed.Scheme == "kurrentdb"
}

// Configure prepares an embedded server for clients that use gRPC. The server gets a port for HTTP. Unless the test has
// chosen a dialect, it gets the one that the variable names, but without TLS, and with permissions for anonymous clients.
func Configure(cfg *server.Config) error {
	d, err := server.ParseDialect(testenv.GRPC.Get())
	if err != nil {
		return fmt.Errorf("%s: %w", testenv.GRPC, err)
	}
	if cfg.Dialect == (server.Dialect{}) {
		d.TLS, d.NoAnonymous = false, false
		cfg.Dialect = d
	}
	if cfg.HTTP == server.Off {
		cfg.HTTP = ""
	}
	return nil
}

// Run runs a test over gRPC in both dialects, with this number of seeds. The test must not be parallel.
func Run(t *testing.T, seeds int, test func(*testing.T)) {
	t.Helper()
	t.Setenv("SEEDS", fmt.Sprint(seeds))
	for _, dialect := range []string{"23.10", "26.1"} {
		t.Run(dialect, func(t *testing.T) {
			t.Setenv(string(testenv.GRPC), dialect)
			test(t)
		})
	}
}
