package main

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/mistyped"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// isolate gives the commands of this process a server, empty directories, and a resolver that finds no name.
func isolate(t *testing.T) {
	t.Helper()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	resolver := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no DNS") }}
	t.Cleanup(func() {
		net.DefaultResolver = resolver
		require.NoError(t, srv.Close())
	})
	t.Setenv(urlVariable, srv.URL())
	t.Setenv(passwordVariable, "")
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Chdir(t.TempDir())
}

// failWith runs a command line with a value in the place of VALUE, and returns its error.
func failWith(t *testing.T, line, value string) string {
	t.Helper()
	args := strings.Fields(line)
	for i := range args {
		args[i] = strings.ReplaceAll(args[i], "VALUE", value)
	}
	var out bytes.Buffer
	require.NotZero(t, run(t.Context(), args, stdio{in: strings.NewReader(""), out: &out, err: &out}), "%q", args)
	assert.NotRegexp(t, mistyped.Password, out.String(), "%q", args)
	return out.String()
}

func TestNoErrorHasThePasswordOfAMisplacedTarget(t *testing.T) {
	isolate(t)
	lines := []string{
		"VALUE", "streams VALUE", "ping VALUE", "ping --VALUE", "ping --url=VALUE", "ping --timeout VALUE", "ping --connect -VALUE", "read VALUE",
		"read s --from VALUE", "read s --count=VALUE", "import VALUE", "context delete VALUE", "context add VALUE name", "serve --log VALUE",
		"serve --dialect VALUE", "serve --tcp VALUE", "gateway --connect kurrentdb://node:2113 --tls-key k --tls-cert VALUE",
		"users list --connect VALUE", "users list --http VALUE",
	}
	targets := mistyped.Targets()
	for i := 0; i < len(targets); i += testenv.ByLane(83, 1) {
		failWith(t, lines[i%len(lines)], targets[i])
	}
}

func TestNoErrorHasAMisplacedPassword(t *testing.T) {
	isolate(t)
	for _, c := range [][3]string{
		{"VALUE", "zqxwvk", "unknown command, which is not shown because it may be a password: see eventstore --help"},
		{"users create ada VALUE", "zqxwvk", "the usage is users create <login> [flags]"},
		{"users create VALUE", "ada:zqxwvk", "a login with a colon cannot be used"},
		{"ping --connect tcp://admin@node VALUE", "zqxwvk", "unexpected argument, which"},
		{"ping --connect tcp://admin:open VALUE", "zqxwvk@node", "Quote any value that contains spaces"},
		{"ping --password=VALUE", "zqxwvk", "unknown flag --password"},
		{"ping VALUE", "--connect tcp://admin:zqxwvk@node", "write --flag VALUE as two arguments"},
		{"ping --connect VALUE", "zqx-wvk7", "no such context"},
		{"ping --connect VALUE", "kurrentdb://admin:zqxwvk?tls=false", "a password must be followed by @ and the host"},
		{"users list --connect VALUE", "kurrentdb://admin:p@zqxwvk", "%40 for an @ in the password"},
		{"users list --connect VALUE", "tcp://admin:7319", "the HTTP port is unknown"},
		{"serve --tcp 127.0.0.1:0 --http 127.0.0.1:0 --db VALUE", "postgres://ada:zqxwvk@node", "--db must be a directory"},
	} {
		require.Contains(t, failWith(t, c[0], c[1]), c[2])
	}

	t.Setenv(passwordVariable, "zqxwvk")
	require.Contains(t, failWith(t, "ping --timeout VALUE", "zqxwvk"), "expected duration")
	t.Setenv(urlVariable, "kurrentdb://admin:zqxwvk")
	require.Contains(t, failWith(t, "ping", ""), urlVariable)

	path, err := contextPath("edited")
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(`{"target": "tcp://admin:zqxwvk"}`), 0o600))
	for _, line := range []string{"context list", "ping --connect edited"} {
		require.Contains(t, failWith(t, line, ""), "followed by @")
	}
}
